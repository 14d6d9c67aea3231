package publishing

// A draft is a duplicate if the outbox has an event with its id, topic and payload.

import (
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
)

//go:embed sql/has_duplicate.sql
var hasDuplicateSQL string

// withoutDuplicates removes the duplicates from drafts, with one statement. They must all carry the same transaction.
func (p *Publisher) withoutDuplicates(topic string, drafts []*draft) ([]*draft, error) {
	if len(drafts) == 0 {
		return nil, nil
	}
	var ids, hashes pq.StringArray
	for _, d := range drafts {
		hash := sha256.Sum256(d.Payload)
		ids, hashes = append(ids, d.id()), append(hashes, hex.EncodeToString(hash[:]))
	}
	ctx, isDuplicate := drafts[0].Context(), map[*draft]bool{}
	err := postgres.EachIn(ctx, txcontext.From(ctx), postgres.Statement(hasDuplicateSQL, p.schema), []any{ids, topic, hashes}, func(scan postgres.Scan) error {
		var i int
		if err := scan(&i); err != nil {
			return err
		}
		isDuplicate[drafts[i]] = drafts[i].mayBeDuplicate()
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("compare with the stored event: %w", err)
	}
	return slices.DeleteFunc(drafts, func(d *draft) bool { return isDuplicate[d] }), nil
}

// mayBeDuplicate is false for a message of PoisonQueue, unless its Publish is repeated. Its id came from a subscriber, and was not chosen
// by the caller. One event can fail in several handlers, or several times, and each failure needs its own message.
func (d *draft) mayBeDuplicate() bool {
	return header.FailedOn(d.Metadata) == "" || d.origin == repeated
}
