package inbox

import (
	"cmp"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// Store reads and writes the inbox. It keeps no events in memory, its settings never change, and it is safe for concurrent use.
// Its methods are spread over the files of their subjects.
type Store struct {
	db         *sql.DB
	schema     string
	statements sync.Map // the results of SQL, by template
	noPrepare  bool
	isolation  Isolation
	logger     watermill.LoggerAdapter
	pool       *pool    // what all Stores on db share
	insertRow  prepared // mark.sql, which inserts the row of a new event, as a prepared statement
	server     *server  // asked after a failed attempt
}

// NewStore returns a Store that uses db and never closes it. NewStore itself does not contact the database.
func NewStore(db *sql.DB, config Config) (*Store, error) {
	config.setDefaults()
	err := config.Validate()
	if db == nil {
		err = errors.Join(errors.New("the database is missing"), err)
	}
	if err != nil {
		return nil, fmt.Errorf("inbox: %w", err)
	}
	s := &Store{db: db, schema: config.Schema, noPrepare: config.NoPrepare, isolation: config.Isolation, logger: config.Logger, pool: poolOf(db)}
	s.insertRow = newPrepared(s.SQL(markSQL))
	s.server = &server{db: db, anchorSQL: s.SQL(anchorSQL)}
	return s, nil
}

// DB returns the pool that the Store uses.
func (s *Store) DB() *sql.DB { return s.db }

// Schema returns the schema of the tables.
func (s *Store) Schema() string { return s.schema }

// SQL returns the statement for a template, with {{schema}} and the other placeholders filled in. It keeps the result, so that
// later events allocate nothing for it.
func (s *Store) SQL(template string) string {
	known, _ := s.statements.Load(template)
	if statement, ok := known.(string); ok {
		return statement
	}
	statement := postgres.Statement(template, s.schema)
	s.statements.Store(template, statement)
	return statement
}

// Config says where the inbox is, and how a Store uses it. The public package's Config explains the fields.
type Config struct {
	Schema    string
	NoPrepare bool // send no PREPARE, EXECUTE or SET, for a pooler that would pin the session
	Isolation Isolation
	Logger    watermill.LoggerAdapter
}

func (c *Config) setDefaults() {
	c.Schema = cmp.Or(c.Schema, postgres.DefaultSchema)
	c.Isolation = cmp.Or(c.Isolation, DatabaseDefault)
	c.Logger = guard.OrStandardError(c.Logger)
}

// Validate returns an error that names every invalid field.
func (c Config) Validate() error {
	c.setDefaults()
	return errors.Join(postgres.ValidateSchema(c.Schema), c.Isolation.validate())
}

// NotNegative returns an error that names a field of a configuration, if its value is negative.
func NotNegative[N int | time.Duration](field string, value N) error {
	if value < 0 {
		return errors.New(field + " is negative")
	}
	return nil
}
