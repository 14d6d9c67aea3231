package outbox

import (
	_ "embed"
	"fmt"
	"math"
	"slices"
	"strconv"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/stored"
)

var (
	//go:embed sql/append_version.sql
	appendVersionSQL string
	//go:embed sql/insert_next.sql
	insertNextSQL string
)

// nextVersion is the version of a row that its own statement numbers.
const nextVersion = -1

// insertNext returns the statement that numbers and writes one event.
func insertNext(schema string, s *stored.Event) wsql.Query {
	return wsql.Query{
		Query: postgres.Statement("with next as (\n"+appendVersionSQL+")\n"+insertNextSQL, schema),
		Args: []any{s.AggregateType, s.AggregateID, s.EventID, s.Topic, s.Kind, s.EventType, s.EventVersion, orNull(s.Tenant),
			s.PartitionKey, postgres.Nullable(s.Payload), s.MetadataText()},
	}
}

func unnumbered(msg *message.Message) bool {
	return msg != nil && msg.Metadata[event.AggregateVersionKey] == followup.NextVersion
}

// number returns the messages, with a numbered copy in place of each that asks for its aggregate's next version. It checks them all
// first, because a refused event would leave a gap in the versions.
//
// It leaves a single event to insertNext, and reports that as inStatement. A prepared insert cannot number, so it gets no such event.
func (w *writer) number(tx txcontext.Tx, topic string, messages []*message.Message) (numbered []*message.Message, inStatement bool, err error) {
	if !slices.ContainsFunc(messages, unnumbered) || w.closed.Load() {
		return messages, false, nil
	}
	numbered = slices.Clone(messages)
	for i, msg := range messages {
		if unnumbered(msg) {
			numbered[i] = msg.CopyWithContext()
			numbered[i].Metadata[event.AggregateVersionKey] = longestVersion
		}
	}
	checked, err := newInsertion(topic, numbered, parseStrictly, w.config.MaxRecordBytes)
	if err != nil {
		return nil, false, err
	}
	for i, msg := range messages {
		if unnumbered(msg) && !checked.rows[i].DeliverAt.IsZero() {
			return nil, false, event.Permanent(fmt.Errorf("%w: message %d would take its aggregate's version now, and be sent after later versions: "+
				"set a timer instead of a delay", event.ErrInvalid, i))
		}
	}
	if len(messages) == 1 && (w.config.Insert == nil || tx.SQL == nil) {
		return numbered, true, nil
	}
	query := postgres.Statement(appendVersionSQL, w.config.Schema)
	for i, msg := range messages {
		if !unnumbered(msg) {
			continue
		}
		row := &checked.rows[i]
		version, err := txcontext.QueryNumber(txcontext.With(msg.Context(), tx), tx.SQL, ErrNoTx, query, row.AggregateType, row.AggregateID)
		if err != nil {
			return nil, false, fmt.Errorf("next version: %w", outboxdb.Explain(err))
		}
		numbered[i].Metadata[event.AggregateVersionKey] = strconv.FormatInt(version, 10)
	}
	return numbered, false, nil
}

// longestVersion stands in for the version while the event's size is checked.
var longestVersion = strconv.FormatInt(math.MaxInt64, 10)
