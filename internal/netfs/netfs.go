// Package netfs recognizes the file systems whose clients cache directory listings.
package netfs

// Of returns "NFS" or "SMB" if dir is on such a file system, and otherwise "". It is a variable for
// tests, which cannot mount one.
var Of = kindOf
