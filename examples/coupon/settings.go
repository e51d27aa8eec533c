//go:build unix

package main

import (
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// settings are what the command line says.
type settings struct {
	Scenarios []scenario
	Users     int
	Instances int
	TTL       time.Duration
	Wait      time.Duration
	JSON      bool
	Published bool

	Real     bool
	Redis    []string
	Database string
	Keepers  []string // of the fence zk

	given    map[string]bool // the flags that the scenario's default gives way to
	lengthIs time.Duration
	workIs   time.Duration
	coupon   int
	kinds    []fenceKind
	noKeeper bool // nor can one be started
}

func (s *settings) fences(c scenario) []fenceKind {
	if s.given["fence"] {
		return s.kinds
	}
	kinds := slices.Clone(c.fences)
	if s.brief(c) {
		kinds = []fenceKind{fenceNone, fenceQuorum}
	}
	if s.mayHaveKeeper() && slices.Contains(c.fences, fenceRow) { // a trip for a token, as from the row
		kinds = append(kinds, fenceZK)
	}
	return kinds
}

// brief reports whether a scenario runs in the short form that is meant for a first look. Programs
// that read -json rely on the rows of the full experiment, and throughput needs its time.
func (s *settings) brief(c scenario) bool { return !s.Published && !s.JSON && !c.alone }

func (s *settings) mayHaveKeeper() bool { return (s.Real || len(s.Keepers) > 0) && !s.noKeeper }

func (s *settings) length(c scenario) time.Duration {
	switch {
	case s.given["d"]:
		return s.lengthIs
	case s.brief(c):
		return briefLength
	default:
		return c.length
	}
}

func (s *settings) work(c scenario) time.Duration {
	if s.given["work"] {
		return s.workIs
	}
	return c.work
}

func (s *settings) coupons(c scenario) int {
	if s.given["coupons"] {
		return s.coupon
	}
	return c.coupons(s.length(c))
}

// parse reads the command line. It prints what is wrong with it.
func parse(args []string, output io.Writer) (*settings, error) {
	s := &settings{given: map[string]bool{}}
	f := flag.NewFlagSet("coupon", flag.ContinueOnError)
	f.SetOutput(output)
	f.DurationVar(&s.lengthIs, "d", 0, "`length` of a sale (default 5s; 25s with -published or -json; load 25s, rush 30s)")
	f.IntVar(&s.coupon, "coupons", 0, "`number` of coupons (default 4 for each second; load a million, rush 1000 for each second)")
	f.DurationVar(&s.workIs, "work", 0, "`time` the shop works between its read and its write (default 200ms, load and rush 0)")
	f.IntVar(&s.Users, "users", 40, "`number` of virtual users, who ask again as soon as they have an answer")
	f.IntVar(&s.Instances, "instances", 4, "`number` of processes of the shop")
	f.DurationVar(&s.TTL, "ttl", time.Second, "`TTL` of the lock")
	f.DurationVar(&s.Wait, "wait", 2*time.Second, "`time` a request waits for the lock before it is told \"busy\"")
	scenarios := f.String("scenario", story, "comma-separated `names` of normal, clock-step, pause, load, rush")
	kinds := f.String("fence", "", "comma-separated `kinds` of fence: none, or the source of the tokens: quorum, redis, db, zk\n"+
		"(default none,quorum; also redis,db with -published, -json or load; also zk with -real or -zk)")
	f.BoolVar(&s.Published, "published", false, "repeat the published experiment at its full length, and compare the results")
	f.BoolVar(&s.JSON, "json", false, "run the full experiment, and print one JSON object a row instead of the table")
	f.BoolVar(&s.Real, "real", false, "start redis-server, PostgreSQL and ZooKeeper from this machine instead of the embedded ones")
	nodes := f.String("redis", "", "`addresses` of three running Redis nodes: a,b,c (with -db)")
	f.StringVar(&s.Database, "db", "", "`address` of a running database: postgres://… or sqlite:/a/file (with -redis)")
	keepers := f.String("zk", "", "`addresses` of a running ZooKeeper, host:port,…: adds the fence zk")
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	f.Visit(func(g *flag.Flag) { s.given[g.Name] = true })
	if *keepers != "" {
		s.Keepers = strings.Split(*keepers, ",")
	}
	err := s.fill(*scenarios, *kinds, *nodes)
	if err == nil && f.NArg() > 0 {
		err = fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	if err != nil {
		fmt.Fprintln(output, "coupon:", err)
	}
	return s, err
}

func (s *settings) fill(scenarios, kinds, nodes string) error {
	for name := range strings.SplitSeq(scenarios, ",") {
		c, err := findScenario(name)
		if err != nil {
			return err
		}
		s.Scenarios = append(s.Scenarios, c)
	}
	if !s.given["fence"] {
		kinds = join(fences)
	}
	for name := range strings.SplitSeq(kinds, ",") {
		kind := fenceKind(name)
		switch {
		case kind == fenceZK && !s.mayHaveKeeper():
			return fmt.Errorf("the fence zk needs a ZooKeeper; use -real to start one, or -zk to name a running one")
		case kind != fenceZK && !slices.Contains(fences, kind):
			return fmt.Errorf("there is no fence %q; use some of %s", name, join(append(slices.Clone(fences), fenceZK)))
		}
		s.kinds = append(s.kinds, kind)
	}
	if nodes != "" {
		s.Redis = strings.Split(nodes, ",")
	}
	switch {
	case (nodes == "") != (s.Database == ""):
		return fmt.Errorf("-redis and -db must be used together")
	case s.Real && nodes != "":
		return fmt.Errorf("-real starts new servers, but -redis and -db name running ones; use only one of the two")
	case s.given["d"] && s.lengthIs < time.Second:
		return fmt.Errorf("-d %v is too short; use at least 1s", s.lengthIs)
	case s.Users < 2 || s.Instances < 2:
		return fmt.Errorf("-users and -instances must be at least 2")
	case s.given["coupons"] && s.coupon < 1:
		return fmt.Errorf("-coupons %d is too small; use at least 1", s.coupon)
	case s.Wait < 0 || s.workIs < 0:
		return fmt.Errorf("-wait and -work cannot be negative")
	}
	return nil
}

func join(kinds []fenceKind) string {
	names := make([]string, len(kinds))
	for i, k := range kinds {
		names[i] = string(k)
	}
	return strings.Join(names, ",")
}
