package outbox

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/partitions.sql
var partitionsSQL string

// ErrPartitionsChanged means that a topic's number of partitions differs from the confirmed number.
var ErrPartitionsChanged = errors.New("the number of partitions has changed")

// partitionsTimeout limits the query for the confirmed number, because the topic waits for it.
const partitionsTimeout = 10 * time.Second

// checksAtOnce limits the connections that Check uses. A relay checks all its topics when it starts, and a pool without a limit
// would open a connection for each.
const checksAtOnce = 4

// Partitions keeps the confirmed number of partitions of each topic. Use its Check as kafka.PublisherConfig.CheckPartitions.
//
// When a topic gets more partitions, keys move to other partitions. A consumer could then handle a key's later event before an
// earlier one. So relays hold the topic until you run "millrace outbox confirm". The first number seen for a topic counts as
// confirmed.
//
// All relays of a database share the numbers. Partitions is safe for concurrent use.
type Partitions struct {
	db    *sql.DB
	query string
	turns chan struct{} // a token for each running check
}

// NewPartitions returns the Partitions of a schema. An empty schema means DefaultSchema. It never closes db.
func NewPartitions(db *sql.DB, schema string) (*Partitions, error) {
	schema = cmp.Or(schema, DefaultSchema)
	err := postgres.ValidateSchema(schema)
	if db == nil {
		err = errors.Join(errors.New("the database is missing"), err)
	}
	if err != nil {
		return nil, fmt.Errorf("outbox: partitions: %w", err)
	}
	return &Partitions{db, postgres.Statement(partitionsSQL, schema), make(chan struct{}, checksAtOnce)}, nil
}

// Check returns nil if this number of partitions is confirmed for the topic, and ErrPartitionsChanged if another number is. It
// returns ErrNotMigrated if the tables are missing.
func (p *Partitions) Check(topic string, partitions int32) error {
	ctx, cancel := context.WithTimeout(context.Background(), partitionsTimeout)
	defer cancel()
	select {
	case p.turns <- struct{}{}:
		defer func() { <-p.turns }()
	case <-ctx.Done():
		return fmt.Errorf("outbox: partitions of %s: %w", topic, ctx.Err())
	}
	var confirmed int32
	err := sql.ErrNoRows
	for range 2 { // no row means that another relay has just inserted the first number
		if err = postgres.QueryRow(ctx, p.db, p.query, topic, partitions).Scan(&confirmed); !errors.Is(err, sql.ErrNoRows) {
			break
		}
	}
	switch {
	case err != nil:
		return fmt.Errorf("outbox: partitions of %s: %w", topic, outboxdb.Explain(err))
	case confirmed != partitions:
		return fmt.Errorf("outbox: %w: %s has %d, %d were confirmed; once its consumers have no lag, run: millrace outbox confirm --topic %s --partitions %d",
			ErrPartitionsChanged, topic, partitions, confirmed, topic, partitions)
	}
	return nil
}
