package publishing

import (
	"context"
	_ "embed"
	"fmt"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/place.sql
var placeSQL string

// place keeps a topic's events without a partition key in order, by putting them all into one shard. A shard is a part of the outbox, and
// a relay sends each shard in order.
//
// The outbox chooses the shard of such an event by a hash of its event_id. So place changes the last 12 digits of each id until the id
// hashes to the same shard as the topic's name. It never changes an id that the caller has chosen.
func (p *Publisher) place(topic string, drafts ...*draft) error {
	var keyless []*draft
	for _, d := range drafts {
		if _, keyed := event.Key(d.Message); !keyed && d.origin != chosen && !d.placed {
			keyless = append(keyless, d)
		}
	}
	// A topic that is not valid text would fail the query below, and abort the transaction. The outbox refuses it later, without SQL.
	if len(keyless) == 0 || !postgres.IsText(topic) {
		return nil
	}
	ctx := keyless[0].Context()
	shards, err := p.countShards(ctx)
	if postgres.State(err) == postgres.InsufficientPrivilege {
		err = fmt.Errorf(`apply "millrace migrate grants --writer" of this release: %w`, err)
	}
	if err != nil {
		return fmt.Errorf("count the outbox's shards: %w", err)
	}
	var ids pq.StringArray
	for _, d := range keyless {
		// With one shard, any id fits, so a random id stays as it is. A derived id (see origin) is changed even then, because every
		// release of Millrace must derive the same id for the same event.
		if d.placed = shards == 1 && d.origin == random; !d.placed {
			ids = append(ids, d.id())
		}
	}
	if keyless = slices.DeleteFunc(keyless, func(d *draft) bool { return d.placed }); len(keyless) == 0 {
		return nil
	}
	err = postgres.EachIn(ctx, txcontext.From(ctx), postgres.Statement(placeSQL, p.schema), []any{ids, topic, shards}, func(scan postgres.Scan) error {
		var id string
		if err := scan(&id); err != nil {
			return err
		}
		keyless[0].Metadata[event.IDKey], keyless[0].placed = id, true
		keyless = keyless[1:]
		return nil
	})
	if err != nil {
		return fmt.Errorf("choose event_ids: %w", err)
	}
	return nil
}

// countShards asks the database once, because the number never changes.
func (p *Publisher) countShards(ctx context.Context) (shards int64, err error) {
	if shards = p.shards.Load(); shards == 0 {
		shards, err = queryNumber(ctx, postgres.Statement("select count(shard) from {{schema}}.outbox_shard", p.schema))
		p.shards.Store(shards)
	}
	return max(shards, 1), err // at least 1: an emptied outbox_shard stops the relay, but must not stop writers too
}
