package roster

// A process on a user's router takes every type, until a deploy names its types. A live process keeps its claim on events for a minute
// after its stop, in case it comes back. After that deploy, each key would wait for that minute at its first event of another type.
//
// So a process that names its types notes its predecessors: those that take every type, and are live when it starts. It leaves events to
// a predecessor only until that has stopped. A process that starts later is no predecessor, because a later deploy may want all types again.

import (
	"context"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const predecessorsSQL = `select process::text from {{schema}}.inbox_route where consumer = $1::text and topic = $2::text and others`

// findPredecessors sets the Predecessors of those subscriptions that narrow.
func (p *Process) findPredecessors(ctx context.Context, subscriptions []Entry) (err error) {
	for i, s := range subscriptions {
		if !s.Narrows {
			continue
		}
		subscriptions[i].Predecessors, err = postgres.Collect(ctx, p.db, func(id *string) []any { return []any{id} },
			postgres.Statement(predecessorsSQL, p.schema), s.Consumer, s.Topic)
		if err != nil {
			return err
		}
	}
	return nil
}

// predecessors returns the Predecessors of an added subscription.
func (p *Process) predecessors(consumer, topic string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.subscriptions[p.indexOf(consumer, topic)].Predecessors
}
