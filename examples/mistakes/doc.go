// Package mistakes contains the code that docs/mistakes.md links to. For each common mistake, there
// is a function that makes it and one that does not. The tests show the difference.
package mistakes
