// Package offsets decides where a consumer starts a partition, and what its purge marks say about an event. It does no I/O.
//
// A consumer stores its offset before it commits, and signs the commit with the database's id and that stored offset. So a
// database that holds less than the signature says has lost commits.
//
// A failover can also lose effects while the consumer keeps running. The consumer must then read those records again. So before it
// stores an offset, it checks that the database has not restarted or been replaced since it read the records (package tables).
//
// A purge mark says how far a consumer's inbox rows were deleted. An event below it could take effect again.
//
// An offset means something only under one id of its topic. A mirror has the same records under another id, often at other offsets.
package offsets

import (
	"fmt"
	"strings"
)

// None stands for an offset that does not exist.
const None = -1

// A signature has up to four parts. Older programs ignore the parts that they do not know.
const (
	signaturePrefix  = "millrace database "
	signatureFormat  = signaturePrefix + "%s at %d stored %d began %d"
	topicFormat      = " topic %s"
	originFormat     = " from %s by %d"
	truncationPrefix = " truncated "
	truncationFormat = truncationPrefix + "%d in %d"
)

// Commit is a group's committed offset on a partition. The fields after At are its signature, whose offsets belong to TopicID.
type Commit struct {
	At       int64  // None = nothing is committed
	Database string // "" = it has no signature
	Made     int64  // the offset that was signed; a mirror or a tool may have changed At and kept the signature
	Stored   int64  // what the database held when the commit was made
	Began    int64  // where signed commits began on the partition
	TopicID  string // "" = an older program signed it
	Origin   Origin

	Truncation Truncation
}

// Origin is the id that a topic's records had before, if any. Adding Shift to an offset of that id gives about the present offset.
type Origin struct {
	TopicID string
	Shift   int64
}

// ParseCommit reads the signature in a commit's metadata.
func ParseCommit(at int64, metadata string) Commit {
	if at < 0 {
		return Commit{At: None}
	}
	c := Commit{At: at}
	_, signature, _ := strings.Cut(metadata, signaturePrefix)
	read, err := fmt.Sscanf(signaturePrefix+signature, signatureFormat+topicFormat+originFormat,
		&c.Database, &c.Made, &c.Stored, &c.Began, &c.TopicID, &c.Origin.TopicID, &c.Origin.Shift)
	if read < 4 || c.Began < 0 || c.Began > c.Stored || c.Stored > c.Made {
		return Commit{At: at}
	}
	if err != nil {
		c.Origin = Origin{}
	}
	if i := strings.LastIndex(signature, truncationPrefix); i >= 0 {
		if _, err := fmt.Sscanf(signature[i:], truncationFormat, &c.Truncation.End, &c.Truncation.Incarnation); err != nil {
			c.Truncation = Truncation{}
		}
	}
	return c
}

// Signed reports whether a consumer made the commit, at this very offset.
func (c Commit) Signed() bool { return c.Database != "" && c.Made == c.At }

// Signature returns the text that ParseCommit reads. Other metadata may come before it.
func (c Commit) Signature() string {
	text := fmt.Sprintf(signatureFormat, c.Database, c.Made, min(c.Stored, c.Made), min(c.Began, c.Stored, c.Made))
	if c.TopicID != "" {
		text += fmt.Sprintf(topicFormat, c.TopicID)
	}
	if c.Origin.TopicID != "" {
		text += fmt.Sprintf(originFormat, c.Origin.TopicID, c.Origin.Shift)
	}
	if c.Truncation != (Truncation{}) {
		text += fmt.Sprintf(truncationFormat, c.Truncation.End, c.Truncation.Incarnation)
	}
	return text
}

// Anonymous reports whether a topic's id cannot tell it from a deleted topic of the same name. Some brokers send only zeros, and a
// consumer that stores no offsets leaves purge marks without an id.
func Anonymous(topicID string) bool { return strings.Trim(topicID, "0") == "" }
