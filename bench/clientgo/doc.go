// Package clientgo runs package kube beside client-go: its leaderelection competes with ours for one
// Lease, and a benchmark compares their hand-overs. It also compiles the code of docs/kubernetes.md.
// It is a module of its own because client-go takes minutes to compile.
package clientgo
