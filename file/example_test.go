package file_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"os"
	"path/filepath"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/file"
	"github.com/fencelock/fencelock/mem"
)

func addLine(ctx context.Context, locker fencelock.Locker, path, line string) error {
	var fence file.Fence
	return fencelock.WithLock(ctx, locker, "report", func(ctx context.Context, token fencelock.Token) error {
		if err := fence.Admit(ctx, path, token); err != nil { // before the first read
			return err
		}
		old, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return fence.Replace(ctx, path, token, func(w io.Writer) error {
			_, werr := fmt.Fprintf(w, "%s%s\n", old, line)
			return werr
		})
	})
}

func Example() {
	ctx := context.Background()
	locker, err := mem.New(mem.NewServer()) // or any other backend
	if err != nil {
		log.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "report.csv")

	fmt.Println(addLine(ctx, locker, path, "north,12"), addLine(ctx, locker, path, "south,7"))
	text, _ := os.ReadFile(path)
	fmt.Print(string(text))
	// Output:
	// <nil> <nil>
	// north,12
	// south,7
}
