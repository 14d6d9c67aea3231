package retire

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/retentionrule"
)

var (
	//go:embed sql/topic_facts.sql
	topicFactsSQL string
	//go:embed sql/topic_page.sql
	topicPageSQL string
	//go:embed sql/topic_count.sql
	topicCountSQL string
	//go:embed sql/topic_retire.sql
	topicRetireSQL string
)

var (
	// ErrNoTopic means that the database has no event and no consumer of the topic, and never had one.
	ErrNoTopic = kind.NotFound.New("no such topic is known")
	// ErrTopicInUse means that a topic has events that are unsent, or that a consumer has not finished.
	ErrTopicInUse = kind.Conflict.New("the topic is still in use")
)

// ForgetTopicConfig has the options of ForgetTopic.
type ForgetTopicConfig struct {
	// Override retires a topic although it has unsent or unconsumed events. Retention then deletes the unconsumed ones at their age.
	// The unsent ones stay until a relay sends them or you discard them.
	Override bool
	// DryRun only counts. It returns the same errors.
	DryRun bool
}

// ForgottenTopic counts the outbox events of a topic that ForgetTopic has looked at.
type ForgottenTopic struct {
	Events     int64
	Unsent     int64 // neither sent nor discarded
	Unconsumed int64 // sent, and not finished by every consumer that they wait for, or kept as retentionrule.KeptPoisoned or retentionrule.KeptUnread
}

// ForgetTopic retires a topic, before or after you delete it at the broker, and writes an audit entry. The events that were sent to
// it until now wait for no consumer. Reconciliation does not miss their records, and findings that it has made of missing records
// are explained. Retention deletes the events and their inbox rows at their usual ages.
//
// Events that are sent later count as in any other topic, except that they are never kept as retentionrule.KeptUnread. ForgetTopic reads the whole
// outbox. It returns ErrNoTopic, and unless Override is set, ErrTopicInUse with the counts.
func (o Operator) ForgetTopic(ctx context.Context, topic string, config ForgetTopicConfig, by inbox.By) (ForgottenTopic, error) {
	var counted ForgottenTopic
	err := errors.Join(naming.ValidateTopic(topic), by.Validate())
	if err == nil {
		counted, err = postgres.Attend(ctx, func(ctx context.Context) (ForgottenTopic, error) { return o.forgetTopic(ctx, topic, config, by) }, o.DB)
	}
	if err != nil {
		return counted, fmt.Errorf("retention: forget topic %q: %w", topic, err)
	}
	return counted, nil
}

func (o Operator) forgetTopic(ctx context.Context, topic string, config ForgetTopicConfig, by inbox.By) (counted ForgottenTopic, err error) {
	// The topic is retired as of the time before the count. So an event that the count does not see stays an ordinary one.
	var (
		now        time.Time
		known      bool
		redirected pq.Int64Array
	)
	if err := postgres.QueryRow(ctx, o.DB, o.Rules.Query(topicFactsSQL), topic).Scan(&now, &known, &redirected); err != nil {
		return counted, err
	}
	if counted, err = o.countTopic(ctx, topic, redirected); err != nil {
		return counted, err
	}
	switch {
	case !known && counted.Events == 0:
		return counted, ErrNoTopic
	case counted.Unsent+counted.Unconsumed > 0 && !config.Override:
		return counted, fmt.Errorf("%w: %d events are unsent, and %d are not consumed", ErrTopicInUse, counted.Unsent, counted.Unconsumed)
	case config.DryRun:
		return counted, nil
	}
	_, err = postgres.Exec(ctx, o.DB, o.Rules.Query(topicRetireSQL), topic, now, by.Actor, by.Reason, counted.Events, counted.Unsent, counted.Unconsumed)
	return counted, err
}

// countTopic judges the topic's events by the rules of a pass, whatever their age.
func (o Operator) countTopic(ctx context.Context, topic string, redirected pq.Int64Array) (all ForgottenTopic, err error) {
	statement := o.Rules.Judging(topicPageSQL, topicCountSQL)
	size := cmp.Or(o.PageSize, defaultPageSize)
	for shard, position, rows := int16(-1), int64(0), size; rows == size; {
		var page ForgottenTopic
		err := retentionrule.UntimedTx.Run(ctx, o.DB, func(tx *sql.Tx) error {
			return postgres.QueryRow(ctx, tx, statement, "infinity", "infinity", "infinity", shard, position, size, topic, redirected).
				Scan(&rows, &shard, &position, &page.Events, &page.Unsent, &page.Unconsumed)
		})
		if err != nil {
			return all, err
		}
		all = ForgottenTopic{all.Events + page.Events, all.Unsent + page.Unsent, all.Unconsumed + page.Unconsumed}
	}
	return all, nil
}
