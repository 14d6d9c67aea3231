// Package destination reads and writes where all relays of an outbox send: the Kafka cluster and the partitioner in outbox_kafka, and
// the exceptions in outbox_topic.
//
// The partitioner is *assumed* until a relay has stored its own setting, or has compared it with the events that were sent before.
// An *exception* is the partitioner of one topic. It is stored only together with the topic's first confirmed number of partitions. So a
// topic that is confirmed never gains one.
package destination

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"fmt"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport"
)

//go:embed sql/read.sql
var readSQL string

//go:embed sql/written.sql
var writtenSQL string

const exceptionSQL = `insert into {{schema}}.outbox_topic (topic, partitioner, partitions) ` +
	`values ($1::text, $2::text, $3::integer + {{exception_mark}}) on conflict do nothing`

// These statements insert the row if the table was emptied.
const (
	clusterSQL = `insert into {{schema}}.outbox_kafka as k (cluster_id) values ($1::text) ` +
		`on conflict (one) do update set cluster_id = $1::text where k.cluster_id is null or $2::boolean and k.cluster_id <> $1::text`

	partitionerSQL = `insert into {{schema}}.outbox_kafka as k (partitioner, assumed) values ($1::text, false) ` +
		`on conflict (one) do update set partitioner = $1::text, assumed = false where k.assumed or $2::boolean`
)

// OfNewOutbox is the partitioner of an outbox that has never had an event.
const OfNewOutbox = "sarama"

// Row is the content of outbox_kafka, with the exceptions.
type Row struct {
	Partitioner string
	Assumed     bool
	Cluster     string            // "" until a relay has reached Kafka
	Exceptions  map[string]string // partitioners by topic
}

// Read returns the row. An emptied table reads like that of a new outbox.
func Read(ctx context.Context, db postgres.Querier, schema string) (r Row, err error) {
	var exceptions string
	err = postgres.QueryRow(ctx, db, postgres.Statement(readSQL, schema), OfNewOutbox).Scan(&r.Partitioner, &r.Assumed, &r.Cluster, &exceptions)
	if err == nil {
		err = json.Unmarshal([]byte(exceptions), &r.Exceptions)
	}
	switch state := postgres.State(err); {
	case state == postgres.UndefinedTable, state == postgres.UndefinedColumn:
		return r, fmt.Errorf(`read the outbox's partitioner and cluster: run "millrace migrate up": %w`, err)
	case err != nil:
		return r, fmt.Errorf("read the outbox's partitioner and cluster: %w", err)
	}
	return r, nil
}

// Admits returns transport.ErrOtherCluster, with the command for a planned move, if the outbox has a cluster with another id.
func (r Row) Admits(cluster, schema string) error {
	if r.Cluster == "" || r.Cluster == cluster {
		return nil
	}
	command := "millrace outbox confirm --cluster " + cluster
	if schema != postgres.DefaultSchema {
		command += " --schema " + schema
	}
	return fmt.Errorf("%w: its events go to %q, but these brokers are %q. Correct the brokers' address, or give each cluster its own schema. "+
		"If all events shall go to these brokers from now on, run: %s", transport.ErrOtherCluster, r.Cluster, cluster, command)
}

// Partitioners returns the rules for a Kafka publisher. It leaves out a partitioner that is only assumed.
func (r Row) Partitioners() transport.Partitioners {
	if r.Assumed {
		return transport.Partitioners{Exceptions: r.Exceptions}
	}
	return transport.Partitioners{Outbox: r.Partitioner, Exceptions: r.Exceptions}
}

// Follow returns a context under which a Kafka publisher places keys as the outbox's relays do.
func Follow(ctx context.Context, db postgres.Querier, schema string) (context.Context, error) {
	r, err := Read(ctx, db, schema)
	if err != nil {
		return ctx, err
	}
	return transport.WithPartitioners(ctx, r.Partitioners()), nil
}

// Written reports whether the outbox has sent to the topic. It can scan the outbox.
func Written(ctx context.Context, db postgres.Querier, schema, topic string) (written bool, err error) {
	if err := postgres.QueryRow(ctx, db, postgres.Statement(writtenSQL, schema), topic).Scan(&written); err != nil {
		return false, fmt.Errorf("look for sent events of the topic: %w", err)
	}
	return written, nil
}

// StoreException confirms a topic with its own partitioner. It returns false, and changes nothing, if the topic is confirmed already.
func StoreException(ctx context.Context, db postgres.Executor, schema, topic, partitioner string, partitions int32) (bool, error) {
	n, err := postgres.Affected(postgres.Exec(ctx, db, postgres.Statement(exceptionSQL, schema), topic, partitioner, partitions))
	if err != nil {
		return false, fmt.Errorf("store the topic's partitioner: %w", err)
	}
	return n > 0, nil
}

// StoreCluster stores the id if the outbox has none, or with replace also if it has another.
func StoreCluster(ctx context.Context, db postgres.Executor, schema, id string, replace bool) (sql.Result, error) {
	return postgres.Exec(ctx, db, postgres.Statement(clusterSQL, schema), id, replace)
}

// StorePartitioner stores the name in place of an assumed one, or with replace in place of any.
func StorePartitioner(ctx context.Context, db postgres.Executor, schema, name string, replace bool) error {
	_, err := postgres.Exec(ctx, db, postgres.Statement(partitionerSQL, schema), name, replace)
	return err
}
