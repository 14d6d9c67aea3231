// Package successor finds out whether an event is overtaken: its consumer has a later event of the same key.
//
// Only the outbox knows the key of a finished event, and no index has it. So a search reads the key's shard from the newest event
// down, and remembers what it has passed. It reads no row twice, however many events it is asked about.
package successor

import (
	"context"
	_ "embed"
	"math"
	"slices"

	"github.com/millrace-go/millrace/internal/reconciliation/sending"
)

//go:embed sql/page.sql
var pageSQL string

const pageSize = 1000

// Event is a sent event with a key.
type Event struct {
	ID    string `json:"id"`
	Key   string `json:"key"`
	Shard int16  `json:"shard"`
	sending.Receipt
}

// Search serves one consumer of one topic. Its memory grows with the keys that it passes. It is not safe for concurrent use.
type Search struct {
	Topic string
	Order sending.Order // of that topic
	// Read runs a statement in the outbox's database, and decodes its JSON result.
	Read func(ctx context.Context, into any, statement string, args ...any) error
	// Has reports for each event whether the consumer has it.
	Has func(ctx context.Context, ids []string) ([]bool, error)

	readFrom map[int16]int64            // by shard, the lowest position that was read
	newest   map[string]sending.Receipt // by key, the newest event that the consumer has
}

// Overtaken reports whether the consumer has an event of e's key that was written later, and sent later. The second condition
// matters if e was scheduled or quarantined.
func (s *Search) Overtaken(ctx context.Context, e Event) (bool, error) {
	if s.newest == nil {
		s.readFrom, s.newest = map[int16]int64{}, map[string]sending.Receipt{}
	}
	if _, begun := s.readFrom[e.Shard]; !begun {
		s.readFrom[e.Shard] = math.MaxInt64
	}
	for {
		if newest, found := s.newest[e.Key]; found {
			return newest.Position > e.Position && s.Order.Compare(e.Receipt, newest) < 0, nil
		}
		if s.readFrom[e.Shard] <= e.Position+1 {
			return false, nil
		}
		if err := s.readPage(ctx, e.Shard, e.Position); err != nil {
			return false, err
		}
	}
}

func (s *Search) readPage(ctx context.Context, shard int16, above int64) error {
	var page struct {
		Rows, Lowest int64
		Events       []Event
	}
	if err := s.Read(ctx, &page, pageSQL, s.Topic, shard, above, s.readFrom[shard], pageSize); err != nil {
		return err
	}
	if err := s.note(ctx, slices.DeleteFunc(page.Events, s.knows)); err != nil {
		return err
	}
	if page.Rows < pageSize {
		page.Lowest = above + 1
	}
	s.readFrom[shard] = page.Lowest
	return nil
}

// note takes events with the newest first.
func (s *Search) note(ctx context.Context, events []Event) error {
	if len(events) == 0 {
		return nil
	}
	ids := make([]string, len(events))
	for i, e := range events {
		ids[i] = e.ID
	}
	has, err := s.Has(ctx, ids)
	if err != nil {
		return err
	}
	for i, e := range events {
		if has[i] && !s.knows(e) {
			s.newest[e.Key] = e.Receipt
		}
	}
	return nil
}

func (s *Search) knows(e Event) bool {
	_, known := s.newest[e.Key]
	return known
}
