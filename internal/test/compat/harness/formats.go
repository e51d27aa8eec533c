package harness

import "slices"

// LastRelease is the commit or tag whose processes may run beside those of the present code.
// scripts/last-release reads this line.
const LastRelease = "e2ab0ccc"

// Format is a storage format, and the name of the folder with its fixtures.
type Format string

// The storage formats, each with the commit that has written its fixtures.
const (
	Format1 Format = "format1" // c550d1c; Redis, Redlock and SQL need Migrate
	Format2 Format = "format2" // 6220475; changes the keys of Redis and Redlock, and the SQL tables
	Format3 Format = "format3" // df790f7; adds the records of file, kube and s3
	Format4 Format = "format4" // 5358b2a; adds the floor of each hash slot on Redis
	Format5 Format = "format5" // 3f22b14; adds the documents of mongo
	Format6 Format = "format6" // 0d6dffc; adds the marks and floors of a Prunable fence on Redis
)

// formats has the oldest first. The present code writes the last one.
var formats = []Format{Format1, Format2, Format3, Format4, Format5, Format6}

// FormatsFrom returns first and all later formats.
func FormatsFrom(first Format) []Format { return formats[slices.Index(formats, first):] }
