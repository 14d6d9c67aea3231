package admintype

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/naming"
)

// NextVersion is the Correction.Version that is one more than the aggregate's last, as outbox.NextVersion counts it. A writer that
// sets its own versions would use that number again, so give it a free number instead.
const NextVersion = -1

// Correction is a changed payload for an event that a consumer could not handle.
type Correction struct {
	// Ref names the original, which must be dead, parked or blocked.
	inbox.Ref
	// Payload replaces the original's. Nil makes a tombstone.
	Payload []byte
	// NewID is the event_id of the correction. The default is a fresh UUIDv7.
	NewID string
	// Topic receives the correction. The default is the original's topic.
	Topic string
	// Version is the correction's aggregate_version, or NextVersion. The default is the original's. Set it if this outbox has the
	// original, because an outbox refuses a second event with the same version.
	Version int64
}

// Validate returns an error that names every invalid field.
func (c Correction) Validate() error {
	var errs []error
	if c.NewID != "" {
		errs = append(errs, naming.ValidateID(c.NewID))
	}
	if c.NewID == c.EventID && c.NewID != "" {
		errs = append(errs, errors.New("NewID is the original's"))
	}
	if c.Topic != "" {
		errs = append(errs, naming.ValidateTopic(c.Topic))
	}
	if c.Version < NextVersion {
		errs = append(errs, fmt.Errorf("Version %d must be positive, or NextVersion", c.Version))
	}
	return errors.Join(errs...)
}

// Corrected is what a correction did, or would do.
type Corrected struct {
	EventID          string // the correction's id; in a preview, it is empty unless you have set NewID
	Topic            string
	AggregateVersion int64 // the correction's version, or 0 if it has no aggregate
	Diff             PayloadDiff
	// InboxOnly means that this outbox does not write Topic. The correction then waits in the consumer's inbox, and is not published.
	InboxOnly bool
	// Overtaken means that the correction runs after the later events of its key, in the consumer that was corrected.
	Overtaken bool
}

// PayloadDiff describes how two payloads differ. If both are JSON, it lists the changed values. Otherwise it has only the sizes
// and the first differing byte.
type PayloadDiff struct {
	Differences []PayloadDifference `json:"differences"` // nil unless both are JSON; the first 1000
	OldBytes    int                 `json:"old_bytes"`
	NewBytes    int                 `json:"new_bytes"`
	FirstByte   int                 `json:"first_byte"` // the offset of the first byte that differs, -1 = none does
}

// PayloadDifference is a value that was added, removed or changed.
type PayloadDifference = struct {
	Path string          `json:"path"`          // JSON Pointer, "" = the whole document
	Old  json.RawMessage `json:"old,omitempty"` // nil = was not there
	New  json.RawMessage `json:"new,omitempty"` // nil = is gone
}
