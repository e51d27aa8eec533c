package main

import (
	"fmt"
	"slices"
)

// This file says what the picture of docs/performance.md shows, and svg.go draws it.

// chart has a line for each comparison, and its panels side by side.
type chart struct {
	panels []panel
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

	medianTimes = detail{"median job †", func(us, them row) string {
		return fmt.Sprintf("%.0f / %.0f ms", us.P50/1000, them.P50/1000)
	}}

	longestWaits = detail{"longest wait †", func(us, them row) string {
		return fmt.Sprintf("%.0f / %.0f ms", longest.of(us), longest.of(them))
	}}
)

// line compares us with a peer in each panel.
type line struct {
	ours, peer string // the labels
	dots       []goal
}

// rate returns the comparison of two rates, without a limit.
func rate(workload, ours, against string) goal {
	return goal{workload: workload, ours: "fencelock/" + ours, against: against, figure: locks}
}

func oneName(label, peerLabel, ours, against string) line {
	return line{label, peerLabel, []goal{rate("service", ours, against), rate("pods", ours, against)}}
}

func inMixed(label, peerLabel, ours, against string) line {
	return line{label, peerLabel, []goal{{workload: "mixed", ours: ours, against: against, figure: locks}}}
}

func severalNames(n int, label, peerLabel, ours, against string) line {
	return line{fmt.Sprintf("%s, %d names", label, n), peerLabel, cartDots(n, ours, against)}
}

func cartDots(articles int, ours, against string) []goal {
	alone := fmt.Sprint("cart-", articles)
	return []goal{rate(alone, ours, against), rate(alone+"x16", ours, against)}
}

// The labels of peers that stand on several lines.
const (
	advisoryLabel = "bare advisory lock"
	tableLabel    = "lease table"
	rowLabel      = "row lock"

	// unfenced ends the label of a peer whose paused holder can write late.
	unfenced = " §"
)

var charts = []chart{{
	[]panel{{"mixed: 200 goroutines", medianTimes}},
	[]line{
		inMixed("redis", "redislock", ourRedisClient, safeRedislock),
		inMixed("pg.WithTxLock", advisoryLabel, "fencelock/pg.WithTxLock", xactByHand),
		inMixed("mysql.WithTxLock", rowLabel, ourWithTxLock16, peerRowLock16),
		inMixed("mysql.TxLock + mutex", rowLabel, ourTxLock16, peerRowLock16),
		inMixed("pg.OpenLease", tableLabel, ourOwnPool, peerOnePool),
		inMixed("mysql.OpenLease", tableLabel, ourMySQLOwnPool, peerMySQLOnePool),
		inMixed("mysql.OpenLease ‡", tableLabel, ourMySQLOwnPool+inRow, peerMySQLOnePool),
		inMixed("etcd", "concurrency.Mutex", ourEtcdClient, safeMutex),
	},
}, {
	[]panel{{"service: 16 goroutines", ourRate}, {"pods: one busy name", longestWaits}},
	[]line{
		{"redis", "redislock *", []goal{rate("service", "redis", safeRedislock), rate("pods", "redis", bestPeer)}},
		oneName("redis", "two scripts", "redis", safeRedisLua),
		oneName("redlock, 3 nodes", "redsync"+unfenced, "redlock-3", bestPeer),
		oneName("pg.WithTxLock", advisoryLabel, "pg.WithTxLock", xactByHand),
		oneName("pgsql.WithTxLock", advisoryLabel, "pgsql.WithTxLock", xactByHand),
		oneName("mysql.WithTxLock", rowLabel, "mysql.WithTxLock", safeMySQLRow),
		oneName("mysql.TxLock", rowLabel, "mysql.TxLock", safeMySQLRow),
		oneName("pg.NewLease", tableLabel, "pg.NewLease", safePGTable),
		oneName("pgsql.NewLease", tableLabel, "pgsql.NewLease"+withSchema, safePGTable),
		oneName("mysql.NewLease", tableLabel, "mysql.NewLease", safeMySQLTable),
		oneName("mongo", "findOneAndUpdate"+unfenced, "mongo", bestPeer),
		oneName("etcd", "concurrency.Mutex", "etcd", safeMutex),
		oneName("zk", "go-zookeeper"+unfenced, "zk", bestPeer),
	},
}, {
	[]panel{{"cart: 1 goroutine", ourRate}, {"cart: 16 goroutines", ourRate}},
	[]line{
		severalNames(5, "redis", "redislock"+unfenced, "redis", "redislock"),
		severalNames(20, "redis", "redislock"+unfenced, "redis", "redislock"),
		severalNames(5, "pg.WithTxLocks", advisoryLabel, "pg.WithTxLock", xactByHand),
		severalNames(20, "pg.WithTxLocks", advisoryLabel, "pg.WithTxLock", xactByHand),
		{"pg.NewLease, 1 name ‡", tableLabel + unfenced, cartDots(1, "pg.NewLease"+inRow, pgTableName)},
		{"pg.NewLease, 1 name", tableLabel + unfenced, cartDots(1, "pg.NewLease", pgTableName)},
		severalNames(5, "pg.NewLease", tableLabel+unfenced, "pg.NewLease", pgTableName),
		severalNames(20, "pg.NewLease", tableLabel+unfenced, "pg.NewLease", pgTableName),
	},
}}

var footnotes = []string{
	"* In pods, the fastest of redislock, redsync and rueidislock, none of which has a fence.",
	"† Ours, and the peer's.",
	"‡ With a token in the row, in place of WithFence.",
	"§ This peer has no fence, so a paused holder can write late.",
}

// isPictured reports whether the picture needs the figures of c in w.
func isPictured(w workload, c contender) bool {
	var dots []goal
	for _, ch := range charts {
		for _, l := range ch.lines {
			dots = append(dots, l.dots...)
		}
	}
	return slices.ContainsFunc(dots, func(g goal) bool { return g.needs(w, c) })
}
