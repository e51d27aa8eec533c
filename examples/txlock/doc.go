// Command txlock is the README's program for PostgreSQL. It gives a customer at most three coupons,
// however many copies run at once.
//
//	DATABASE_URL=postgres://… go -C examples run ./txlock
package main
