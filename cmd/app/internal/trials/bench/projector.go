package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kadm"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/pipeline"
)

// projectorGroup is the last part of the consumer's name.
const projectorGroup = "projector"

const projectionSQL = "create table projection (id text primary key, version bigint not null)"

// projector is a consumer in this process whose handler keeps the version of each aggregate.
type projector struct {
	stage *stage
	topic string

	mu   sync.Mutex
	each []time.Duration // from delivery to commit, since they were taken last
	done int
}

// newProjector returns a consumer that starts at the end of the topic.
func newProjector(ctx context.Context, b *stage, topic string) (*projector, error) {
	client, err := broker.NewClient(b.Brokers)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	ends, err := admin.ListEndOffsets(ctx, topic)
	if err != nil {
		return nil, err
	}
	p := &projector{stage: b, topic: topic}
	if !slices.Contains(b.groups, p.group()) {
		b.groups = append(b.groups, p.group())
	}
	if err := admin.CommitAllOffsets(ctx, p.group(), ends.Offsets()); err != nil {
		return nil, fmt.Errorf("commit offsets: %w", err)
	}
	return p, nil
}

func (p *projector) group() string { return p.stage.topic(projectorGroup) }

func (p *projector) project(msg *message.Message) error {
	tx, ok := event.TxFromContext(msg.Context())
	if !ok {
		return errors.New("no transaction")
	}
	n, ok := number(msg.Metadata[event.IDKey])
	if !ok {
		return nil // This event only tests that retention keeps it.
	}
	_, err := tx.ExecContext(msg.Context(), `insert into projection values ($1, $2)
		on conflict (id) do update set version = greatest(projection.version, excluded.version)`, p.stage.load.aggregate(n), p.stage.load.version(n))
	return err
}

func (p *projector) timed(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		began := time.Now()
		produced, err := h(msg)
		if err == nil {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.each, p.done = append(p.each, time.Since(began)), p.done+1
		}
		return produced, err
	}
}

// take returns the durations of the events since the previous call.
func (p *projector) take() (each []time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	each, p.each = p.each, nil
	return each
}

// await waits until so many events are done.
func (p *projector) await(ctx context.Context, events int) error {
	before, moved := -1, time.Now()
	for {
		p.mu.Lock()
		done := p.done
		p.mu.Unlock()
		if done >= events {
			return nil
		}
		if done != before {
			before, moved = done, time.Now()
		}
		if time.Since(moved) > patience {
			return fmt.Errorf("no event was handled for %s, %d of %d were", patience, done, events)
		}
		if err := backoff.Sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
}

// during runs the consumer while f does.
func (p *projector) during(ctx context.Context, f func(context.Context) error) error {
	config := pipeline.Config{Connection: p.stage.Brokers, ConsumeOnly: true}
	config.Subscriber.Parallelism = singleParallelism
	line, err := pipeline.New(p.stage.db, config, nil)
	if err != nil {
		return err
	}
	line.Router().AddMiddleware(p.timed)
	if err := line.Handle(p.group(), p.topic, p.project); err != nil {
		return errors.Join(err, line.Close())
	}
	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() error { return line.Run(ctx) })
	both.Go(func() error {
		err := f(ctx)
		return errors.Join(err, line.Close())
	})
	return both.Wait()
}
