// Package sqlv4 makes the publisher of watermill-sql v4 write to the outbox, in a database/sql or pgx transaction.
//
//	publisher, err := sql.NewPublisher(sql.TxFromPgx(tx), sql.PublisherConfig{SchemaAdapter: sqlv4.SchemaAdapter{}}, logger)
//
// For watermill-sql v3, use outbox.SchemaAdapter. One type cannot serve both, because their methods have different signatures.
package sqlv4

import (
	"database/sql"
	"errors"
	"fmt"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"

	"github.com/millrace-go/millrace/outbox"
)

// SchemaAdapter has the fields and the behaviour of outbox.SchemaAdapter. It replaces DefaultPostgreSQLSchema and
// PostgreSQLQueueSchema in a publisher. It cannot read. The zero value is ready to use.
type SchemaAdapter outbox.SchemaAdapter

var _ wsql.SchemaAdapter = SchemaAdapter{}

var errUnreadable = fmt.Errorf("sqlv4: a subscriber of watermill-sql cannot read the outbox, use Millrace's forwarder.NewForwarder: %w",
	errors.ErrUnsupported)

// InsertQuery checks the messages and returns one statement that writes them.
func (a SchemaAdapter) InsertQuery(params wsql.InsertQueryParams) (wsql.Query, error) {
	query, err := outbox.SchemaAdapter(a).InsertQuery(params.Topic, params.Msgs)
	return wsql.Query{Query: query.Query, Args: query.Args}, err
}

// SelectQuery returns errors.ErrUnsupported, wrapped.
func (SchemaAdapter) SelectQuery(wsql.SelectQueryParams) (wsql.Query, error) {
	return wsql.Query{}, errUnreadable
}

// UnmarshalMessage returns errors.ErrUnsupported, wrapped.
func (SchemaAdapter) UnmarshalMessage(wsql.UnmarshalMessageParams) (wsql.Row, error) {
	return wsql.Row{}, errUnreadable
}

// SchemaInitializingQueries returns no queries. Only package migrations creates tables.
func (SchemaAdapter) SchemaInitializingQueries(wsql.SchemaInitializingQueriesParams) ([]wsql.Query, error) {
	return nil, nil
}

// SubscribeIsolationLevel returns the default level. It exists to satisfy Watermill's interface.
func (SchemaAdapter) SubscribeIsolationLevel() sql.IsolationLevel { return sql.LevelDefault }
