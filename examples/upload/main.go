// Command upload shows how the fence of package s3 protects a report in a bucket. Two workers
// replace the report under a lock. A is paused for longer than its TTL during its upload, and B
// uploads in the meantime. When A resumes, the fence refuses its write, so B's report stays.
//
// It starts its own S3 server, so it needs only Go. Start reading at upload.go.
//
//	go -C examples run ./upload [-json]
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"

	"github.com/fencelock/fencelock"
)

// event is something that a process has done.
type event struct {
	Process, What string // locked, paused, wrote, woke, refused
	Token         fencelock.Token
}

func (e event) String() string { return fmt.Sprintf("%s %-8s token %d", e.Process, e.What, e.Token) }

func main() {
	asJSON, err := parse(os.Args[1:], os.Stderr)
	if errors.Is(err, flag.ErrHelp) {
		return
	}
	if err != nil {
		os.Exit(2)
	}
	tell := func(e event) { fmt.Println(e) }
	if asJSON {
		out := json.NewEncoder(os.Stdout)
		tell = func(e event) { _ = out.Encode(e) }
	}
	if err := run(context.Background(), tell); err != nil {
		fmt.Fprintln(os.Stderr, "upload:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, tell func(event)) error {
	b, stop, err := serve(ctx)
	if err != nil {
		return err
	}
	defer stop()
	return story(ctx, b, tell)
}

func parse(args []string, output io.Writer) (asJSON bool, err error) {
	f := flag.NewFlagSet("upload", flag.ContinueOnError)
	f.SetOutput(output)
	f.BoolVar(&asJSON, "json", false, "print one JSON object an event instead of text")
	if err = f.Parse(args); err == nil && f.NArg() > 0 {
		err = fmt.Errorf("unexpected argument %q", f.Arg(0))
		fmt.Fprintln(output, "upload:", err)
	}
	return asJSON, err
}
