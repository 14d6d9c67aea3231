// Package destination reads and writes the row of outbox_kafka: the Kafka cluster and the partitioner that all relays of an outbox use.
//
// The partitioner is *assumed* until a relay has stored its own setting, or has compared it with the events that were sent before.
package destination

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport"
)

// The statements that write insert the row if the table was emptied.
const (
	readSQL = `select partitioner, assumed, coalesce(cluster_id, '') from {{schema}}.outbox_kafka`

	clusterSQL = `insert into {{schema}}.outbox_kafka as k (cluster_id) values ($1::text) ` +
		`on conflict (one) do update set cluster_id = $1::text where k.cluster_id is null or $2::boolean and k.cluster_id <> $1::text`

	partitionerSQL = `insert into {{schema}}.outbox_kafka as k (partitioner, assumed) values ($1::text, false) ` +
		`on conflict (one) do update set partitioner = $1::text, assumed = false where k.assumed or $2::boolean`
)

// OfNewOutbox is the partitioner of an outbox that has never had an event.
const OfNewOutbox = "sarama"

// Row is the content of outbox_kafka.
type Row struct {
	Partitioner string
	Assumed     bool
	Cluster     string // "" until a relay has reached Kafka
}

// Read returns the row. An emptied table reads like that of a new outbox.
func Read(ctx context.Context, db postgres.Querier, schema string) (r Row, err error) {
	err = postgres.QueryRow(ctx, db, postgres.Statement(readSQL, schema)).Scan(&r.Partitioner, &r.Assumed, &r.Cluster)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return Row{Partitioner: OfNewOutbox, Assumed: true}, nil
	case postgres.State(err) == postgres.UndefinedTable:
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

// Follow returns a context under which a Kafka publisher without the setting uses the outbox's partitioner, unless that is only assumed.
func Follow(ctx context.Context, db postgres.Querier, schema string) (context.Context, error) {
	r, err := Read(ctx, db, schema)
	if err != nil || r.Assumed {
		return ctx, err
	}
	return transport.WithPartitioner(ctx, r.Partitioner), nil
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
