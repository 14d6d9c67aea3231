// Package offsets decides whether a consumer group's committed offsets describe the consumer's database. It does no I/O.
//
// A consumer stores its offset before it commits, and signs the commit with the database's id and that stored offset. So a
// database that holds less than the signature says has lost commits.
package offsets

import (
	"fmt"
	"strings"
)

// None stands for an offset that does not exist.
const None = -1

const (
	signaturePrefix = "millrace database "
	signatureFormat = signaturePrefix + "%s at %d stored %d began %d"
)

// Commit is a group's committed offset on a partition. The fields after At are its signature.
type Commit struct {
	At       int64  // None = nothing is committed
	Database string // "" = not signed
	Stored   int64  // what the database held when the commit was made
	Began    int64  // where signed commits began on the partition
}

// ParseCommit reads the signature in a commit's metadata. A tool that moves an offset may keep the metadata, so a signature
// counts only for the offset that it names.
func ParseCommit(at int64, metadata string) Commit {
	if at < 0 {
		return Commit{At: None}
	}
	var c Commit
	_, signature, _ := strings.Cut(metadata, signaturePrefix)
	_, err := fmt.Sscanf(signaturePrefix+signature, signatureFormat, &c.Database, &c.At, &c.Stored, &c.Began)
	if err != nil || c.At != at || c.Began < 0 || c.Began > c.Stored || c.Stored > at {
		return Commit{At: at}
	}
	return c
}

// Signed reports whether the commit names a database.
func (c Commit) Signed() bool { return c.Database != "" }

// Signature returns the text that ParseCommit reads. Other metadata may come before it.
func (c Commit) Signature() string {
	return fmt.Sprintf(signatureFormat, c.Database, c.At, min(c.Stored, c.At), min(c.Began, c.Stored, c.At))
}
