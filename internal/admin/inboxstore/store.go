package inboxstore

import (
	"cmp"
	"database/sql"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/inbox"
)

// Store has the operations on one inbox. It is safe for concurrent use.
//
// Its changes take a request that is valid: package admin checks that once, before a preview.
type Store struct {
	*inbox.Store // the engine, which stores refilled events and releases keys

	db     *sql.DB
	config Config
}

// DefaultMaxReplays is the default of Config.MaxReplays.
const DefaultMaxReplays = 5

// Config says where the inbox is, and sets the limits of changes. admin.Config explains the fields.
type Config struct {
	Schema                     string
	DedupWindow                time.Duration
	MaxReplays, MaxRecordBytes int
}

// NewStore returns a Store that uses db and never closes it. NewStore itself does not contact the database.
func NewStore(db *sql.DB, config Config) (*Store, error) {
	engine, err := inbox.NewStore(db, inbox.Config{Schema: config.Schema})
	if err != nil {
		return nil, err
	}
	config.DedupWindow = cmp.Or(config.DedupWindow, inbox.DefaultDedupWindow)
	config.MaxReplays = cmp.Or(config.MaxReplays, DefaultMaxReplays)
	return &Store{Store: engine, db: db, config: config}, nil
}

// failed names the operation in an error. It returns nil if err is nil.
func failed(operation string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("inbox: %s: %w", operation, err)
}
