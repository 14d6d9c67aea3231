package switchover

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const brokerSQL = `select {{schema}}.broker(), (select log_closed_at from {{schema}}.outbox_carrier)`

//go:embed sql/broker_consumers.sql
var brokerConsumersSQL string

// BrokerPostgres is the BrokerStatus.Broker of the log in this database. With any other broker, and before the first start, that
// field is "outside".
const BrokerPostgres = "postgres"

// BrokerStatus says where the relays of one outbox send its events.
type BrokerStatus struct {
	Broker     string        `json:"broker"`
	SwitchedAt *time.Time    `json:"switched_at"` // from PostgreSQL to Kafka; nil = never
	Consumers  []LogConsumer `json:"consumers"`   // none, unless PostgreSQL is the broker
}

// LogConsumer says how far a consumer has read one topic of the log.
type LogConsumer struct {
	Consumer       string `json:"consumer"`
	Topic          string `json:"topic"`
	Unread         int64  `json:"unread"`
	OldestUnreadMS int64  `json:"oldest_unread_ms"`
	Reader         string `json:"reader"` // the process that reads the topic now, or ""
	Paused         bool   `json:"paused"`
	Forgotten      bool   `json:"forgotten"` // by an operator, so no event waits for it
}

// ReadBrokerStatus returns the broker of the outbox in a schema; "" is the default schema. It needs the privileges of an operator.
func ReadBrokerStatus(ctx context.Context, db *sql.DB, schema string) (BrokerStatus, error) {
	schema = cmp.Or(schema, postgres.DefaultSchema)
	if err := postgres.ValidateSchema(schema); err != nil {
		return BrokerStatus{}, fmt.Errorf("carrier: broker: %w", err)
	}
	status, err := readBroker(ctx, db, schema)
	if err == nil && status.Broker == BrokerPostgres {
		status.Consumers, err = readLogConsumers(ctx, db, schema, presentEnds)
	}
	if err != nil {
		return BrokerStatus{}, fmt.Errorf("carrier: broker: %w", err)
	}
	return status, nil
}

// readBroker leaves out the consumers.
func readBroker(ctx context.Context, db postgres.Querier, schema string) (BrokerStatus, error) {
	s := BrokerStatus{Consumers: []LogConsumer{}}
	err := postgres.QueryRow(ctx, db, postgres.Statement(brokerSQL, schema)).Scan(&s.Broker, &s.SwitchedAt)
	if s.SwitchedAt != nil {
		*s.SwitchedAt = s.SwitchedAt.UTC()
	}
	return s, err
}

// logEnds is the row of broker_ends.sql.
type logEnds string

const presentEnds logEnds = ""

// readLogConsumers counts only the unread events before the ends.
func readLogConsumers(ctx context.Context, db postgres.Querier, schema string, ends logEnds) (all []LogConsumer, err error) {
	rows, err := postgres.CollectPlanned(ctx, db, postgres.Uncompiled, func(text *[]byte) []any { return []any{text} },
		postgres.Statement(brokerConsumersSQL, schema), string(ends))
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(rows[0], &all)
	return all, err
}
