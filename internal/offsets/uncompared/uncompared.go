// Package uncompared looks after consumers that store no offsets, such as those on watermill-kafka's subscriber. Nothing records what
// they skip on purpose, so a reconciliation cannot compare them with their topics.
//
// An event is passed if such a consumer awaits it, although its group has committed past the record. The event was dropped, sent to a
// poison topic, lost in a restore, or skipped by a reset.
package uncompared

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

// Advice follows a number of passed events.
const Advice = `They were dropped, poisoned, lost in a restore, or skipped by a reset. "millrace reconcile run --json" lists them under not_compared`

const (
	maxListed = 1000
	clockSQL  = `select {{schema}}.clock()`
)

var (
	//go:embed sql/consumers.sql
	consumersSQL string
	//go:embed sql/passed.sql
	passedSQL string
)

// Consumer is a consumer of one topic that is not compared.
type Consumer struct {
	Name, Topic string
	Passed      *int64   // nil = its group has no commit on the topic, or Err
	EventIDs    []string // of the first passed events
	Err         error    // why they could not be counted
}

// Search says where to look.
type Search struct {
	DB     *sql.DB
	Schema string
	Kafka  *kgo.Client
	RunID  string // of a run that has classified the events; without it, the search has a bounded cost and can miss events
}

// Among returns those of the consumers and topics, given in pairs, that are not compared.
func (s Search) Among(ctx context.Context, consumers, topics []string) (found []Consumer, err error) {
	type suspect struct {
		Consumer
		partition int32
		stored    int64
	}
	suspects, err := postgres.CollectPlanned(ctx, s.DB, postgres.ByIndex, func(c *suspect) []any { return []any{&c.Name, &c.Topic, &c.partition, &c.stored} },
		postgres.Statement(consumersSQL, s.Schema), pq.Array(consumers), pq.Array(topics))
	if err != nil {
		return nil, err
	}
	for _, c := range suspects {
		commits, err := ask.Kafka(s.Kafka).FetchOffsets(ctx, c.Name)
		// A consumer that has returned to another subscriber keeps its old offsets, and commits past them without a signature.
		if at := commits[c.Topic][c.partition]; c.partition >= 0 && (at.At <= c.stored || offsets.ParseCommit(at.At, at.Metadata).Signed()) {
			continue
		}
		if err = errors.Join(err, commits.Error()); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			c.Err = fmt.Errorf("committed offsets: %w", err)
		} else if len(commits[c.Topic]) > 0 {
			c.Err = s.count(ctx, &c.Consumer, commits[c.Topic])
		}
		found = append(found, c.Consumer)
	}
	return found, nil
}

// count reads the inbox last. A row commits before its offset does, so no event in flight looks passed.
func (s Search) count(ctx context.Context, c *Consumer, commits map[int32]kadm.OffsetResponse) error {
	var now time.Time
	if err := postgres.QueryRow(ctx, s.DB, postgres.Statement(clockSQL, s.Schema)).Scan(&now); err != nil {
		return err
	}
	rest, err := readTail(ctx, s.Kafka, c.Topic, commits, now)
	if err != nil {
		return fmt.Errorf("read the uncommitted records: %w", err)
	}
	var passed int64
	c.EventIDs, err = postgres.CollectPlanned(ctx, s.DB, postgres.ByIndex, func(id *string) []any { return []any{id, &passed} },
		postgres.Statement(passedSQL, s.Schema), c.Name, c.Topic, s.RunID, pq.Array(rest.commits), rest.until, pq.Array(rest.ids), maxListed)
	if err == nil {
		c.Passed = &passed
	}
	return err
}
