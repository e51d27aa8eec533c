package main

import (
	"fmt"
	"slices"
)

// This file says what the picture of docs/performance.md shows, and svg.go draws it.

// chart has a line for each comparison, and two panels side by side.
type chart struct {
	panels [2]panel
	lines  []line
}

// panel is a column of dots, with a figure beside each.
type panel struct {
	title  string
	detail detail
}

// detail is the figure beside a dot, which a ratio does not show.
type detail struct {
	title string
	text  func(us, them row) string
}

var (
	ourRate = detail{"our jobs/s", func(us, _ row) string { return fmt.Sprintf("%.0f", us.Locks) }}

	longestWaits = detail{"longest wait †", func(us, them row) string {
		return fmt.Sprintf("%.0f / %.0f ms", longest.of(us), longest.of(them))
	}}
)

// line compares us with a peer in each panel.
type line struct {
	ours, peer string // the labels
	dots       [2]goal
}

// rate returns the comparison of two rates, without a limit.
func rate(workload, ours, against string) goal {
	return goal{workload: workload, ours: "fencelock/" + ours, against: against, figure: locks}
}

func oneName(label, peerLabel, ours, against string) line {
	return line{label, peerLabel, [2]goal{rate("service", ours, against), rate("pods", ours, against)}}
}

func severalNames(n int, label, peerLabel, ours, against string) line {
	return line{fmt.Sprintf("%s, %d names", label, n), peerLabel, cartDots(n, ours, against)}
}

func cartDots(articles int, ours, against string) [2]goal {
	alone := fmt.Sprint("cart-", articles)
	return [2]goal{rate(alone, ours, against), rate(alone+"x16", ours, against)}
}

// The labels of peers that stand on several lines.
const (
	advisoryLabel = "bare advisory lock"
	tableLabel    = "lease table"
)

var charts = []chart{{
	[2]panel{{"service: 16 goroutines", ourRate}, {"pods: one busy name", longestWaits}},
	[]line{
		{"redis", "redislock *", [2]goal{rate("service", "redis", "redislock"), rate("pods", "redis", bestPeer)}},
		oneName("redlock, 3 nodes", "redsync", "redlock-3", bestPeer),
		oneName("pg.WithTxLock", advisoryLabel, "pg.WithTxLock", xactByHand),
		oneName("pg.WithTxLock", tableLabel, "pg.WithTxLock", pgTableName),
		oneName("pgsql.WithTxLock", tableLabel, "pgsql.WithTxLock", pgTableName),
		oneName("mysql.WithTxLock", tableLabel, "mysql.WithTxLock", mysqlTableName),
		oneName("pg.NewLease", tableLabel, "pg.NewLease", pgTableName),
		oneName("pgsql.NewLease", tableLabel, "pgsql.NewLease"+withSchema, pgTableName),
		oneName("mysql.NewLease", tableLabel, "mysql.NewLease", mysqlTableName),
		oneName("mongo", "findOneAndUpdate", "mongo", bestPeer),
		oneName("etcd", "concurrency.Mutex", "etcd", bestPeer),
		oneName("zk", "go-zookeeper", "zk", bestPeer),
	},
}, {
	[2]panel{{"cart: 1 goroutine", ourRate}, {"cart: 16 goroutines", ourRate}},
	[]line{
		severalNames(5, "redis", "redislock", "redis", "redislock"),
		severalNames(20, "redis", "redislock", "redis", "redislock"),
		severalNames(5, "pg.WithTxLocks", advisoryLabel, "pg.WithTxLock", xactByHand),
		severalNames(20, "pg.WithTxLocks", advisoryLabel, "pg.WithTxLock", xactByHand),
		{"pg.NewLease, 1 name ‡", tableLabel, cartDots(1, "pg.NewLease"+inRow, pgTableName)},
		{"pg.NewLease, 1 name", tableLabel, cartDots(1, "pg.NewLease", pgTableName)},
		severalNames(5, "pg.NewLease", tableLabel, "pg.NewLease", pgTableName),
		severalNames(20, "pg.NewLease", tableLabel, "pg.NewLease", pgTableName),
	},
}}

var footnotes = []string{
	"* In pods, the fastest of redislock, redsync and rueidislock.",
	"† Ours, and the peer's.",
	"‡ With a token in the row, in place of WithFence.",
}

// isPictured reports whether the picture needs the figures of c in w.
func isPictured(w workload, c contender) bool {
	var dots []goal
	for _, ch := range charts {
		for _, l := range ch.lines {
			dots = append(dots, l.dots[:]...)
		}
	}
	return slices.ContainsFunc(dots, func(g goal) bool { return g.needs(w, c) })
}
