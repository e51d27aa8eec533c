// Command etcd is the program of docs/consensus.md. It adds 1 to a counter in etcd, and loses no
// update, however many copies run at once.
//
//	ETCD_ENDPOINTS=etcd1:2379,etcd2:2379,etcd3:2379 go -C examples run ./etcd
package main
