package dev

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/process/loop"
	"github.com/millrace-go/millrace/internal/process/outage"
)

//go:embed sql/topics.sql
var topicsSQL string

const topicsPause = 200 * time.Millisecond

// topics creates the topics that appear in the outbox. So a program needs no setting for development that it must not have in production.
type topics struct {
	db     *sql.DB
	query  string
	client *kgo.Client
	logger watermill.LoggerAdapter

	since string // older transactions have been seen
	known map[string]bool
}

func newTopics(ctx context.Context, db *sql.DB, c config.Config, logger watermill.LoggerAdapter) (*topics, error) {
	brokers, err := command.CheckedConnection(ctx, c.Kafka)
	if err != nil {
		return nil, err
	}
	client, err := broker.NewClient(brokers)
	return &topics{db: db, query: postgres.Statement(topicsSQL, c.Schema), client: client, logger: logger, since: "0", known: map[string]bool{}}, err
}

// run closes the client when ctx ends.
func (t *topics) run(ctx context.Context) {
	defer t.client.Close()
	loop.Repeat(ctx, func(ctx context.Context) (time.Duration, error) { return topicsPause, t.createNew(ctx) },
		t.logger, outage.Lines{
			Begins: "Cannot create topics; trying again",
			Lasts:  "Topics still cannot be created",
			Ends:   "Topics can be created again",
		})
}

func (t *topics) createNew(ctx context.Context) error {
	var open string
	var names pq.StringArray
	if err := postgres.QueryRow(ctx, t.db, t.query, t.since).Scan(&open, &names); err != nil {
		return err
	}
	var errs []error
	for _, name := range names {
		errs = append(errs, t.create(ctx, name))
		if !strings.HasSuffix(name, header.DeadLetterSuffix) {
			errs = append(errs, t.create(ctx, header.DeadLetterTopic(name)))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	t.since = open
	return nil
}

func (t *topics) create(ctx context.Context, name string) error {
	if t.known[name] {
		return nil
	}
	const brokersDefault = -1
	_, err := kadm.NewClient(t.client).CreateTopic(ctx, brokersDefault, brokersDefault, nil, name)
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("topic %s: %w", name, err)
	}
	t.known[name] = true
	return nil
}
