package refill

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/offsets"
)

var (
	//go:embed sql/known.sql
	knownSQL string
	//go:embed sql/absent.sql
	absentSQL string
)

// History is what an inbox says about its consumer's past.
type History struct {
	Known  bool // it was seen to read the topic
	Purges offsets.Purges

	consumedUntil sql.NullTime // before it, some consumer may have lost the rows of events that are still in this database's outbox
}

// History reads the consumer's past.
func (i Inbox) History(ctx context.Context) (h History, err error) {
	var purges []byte
	if err := postgres.QueryRow(ctx, i.DB, i.query(knownSQL), i.Consumer, i.Topic).Scan(&h.Known, &purges, &h.consumedUntil); err != nil {
		return h, err
	}
	err = json.Unmarshal(purges, &h.Purges)
	return h, err
}

// AtRisk returns the events that could take effect a second time if the consumer received them again.
func (i Inbox) AtRisk(ctx context.Context, events []Event) (absent []Event, err error) {
	absent, err = i.pick(ctx, absentSQL, events, nil, nil)
	if err == nil {
		err = i.guard(ctx, absent)
	}
	return slices.DeleteFunc(absent, func(e Event) bool { return !e.MayHaveHad }), err
}

// guard sets MayHaveHad of events that were just found without a row. A purge leaves its mark when the rows go, so the marks must be
// read after the rows.
func (i Inbox) guard(ctx context.Context, lacking []Event) error {
	if len(lacking) == 0 {
		return nil
	}
	h, err := i.History(ctx)
	for n, e := range lacking {
		lacking[n].MayHaveHad = !e.Waiting && !e.Erased && i.mayHaveHad(h, e)
	}
	return err
}

// mayHaveHad reports whether the event's inbox row may have been deleted.
//
// A cleaner keeps the rows of the events in its own outbox, or else notes a time for all consumers together. That time does not
// concern a consumer that is said to be new and has no purge mark. Events from an archive or another database have no such
// protection, so the marks decide.
func (i Inbox) mayHaveHad(h History, e Event) bool {
	sent := offsets.Sent{Offset: offsets.None, SentAt: time.UnixMicro(e.SentAt)}
	if e.Partition != nil && e.Offset != nil {
		sent.Partition, sent.Offset = *e.Partition, *e.Offset
	}
	if (i.Peer || e.Line != nil) && h.Purges.MayInclude(sent) {
		return true
	}
	old := e.Restored || h.consumedUntil.Valid && sent.SentAt.Before(h.consumedUntil.Time)
	return old && (h.Purges.Any() || !i.New)
}
