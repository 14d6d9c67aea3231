package admintype

import "encoding/json"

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
