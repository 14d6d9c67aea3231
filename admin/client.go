package admin

import (
	"cmp"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/base/finite"
	"github.com/millrace-go/millrace/internal/database/postgres"
	engine "github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/ledger"
)

// Client reads and changes the events of one schema. It keeps no state, and is safe for concurrent use.
type Client struct {
	db       *sql.DB
	config   Config
	logger   watermill.LoggerAdapter
	store    *inboxstore.Store
	replayer *inboxstore.Replayer
}

// New returns a Client that uses db and never closes it. New itself does not contact the database. A nil logger logs nothing.
func New(db *sql.DB, config Config, logger watermill.LoggerAdapter) (*Client, error) {
	err := config.Validate()
	if db == nil {
		err = errors.Join(errors.New("the database is missing"), err)
	}
	if err != nil {
		return nil, invalidError(err)
	}
	config.setDefaults()
	if logger == nil {
		logger = watermill.NopLogger{}
	}
	store, err := inboxstore.NewStore(db, inboxstore.Config{
		Schema: config.Schema, DedupWindow: config.DedupWindow, MaxReplays: config.MaxReplays, MaxRecordBytes: config.MaxRecordBytes,
	})
	if err != nil {
		return nil, fmt.Errorf("admin: %w", err)
	}
	replayer := store.Replayer(inboxstore.ReplayerConfig{MaxInFlight: config.MaxInFlight})
	return &Client{db: db, config: config, logger: logger, store: store, replayer: replayer}, nil
}

// Config configures a Client. The zero value suits a service with default settings.
type Config struct {
	// Schema holds the tables. The default is Ledger.Schema, or else "millrace".
	Schema string

	// DedupWindow is how long inbox rows are kept, as in retention.Config. A replay leaves out older events, which could take effect
	// twice. The default is 14 days.
	DedupWindow time.Duration
	// MaxReplays is how often an event may be replayed without an override. The default is 5.
	MaxReplays int
	// MaxInFlight limits how many released events of one replay can be without a result. An event that is parked again does not
	// count, nor does an event that waits behind it. The default is 100.
	MaxInFlight int

	// MaxRecordBytes limits a correction, as in outbox.PublisherConfig, and has the same default.
	MaxRecordBytes int

	// Ledger has the settings of your reconciliation. Refills and repairs use its Connection, OtherBroker, Peers, PeerTimeout,
	// ReadTimeout, Lease, PageSize and OnProgress. Find and Trace use its Connection.
	Ledger ledger.Config
}

func (c *Config) setDefaults() {
	c.Schema = cmp.Or(c.Schema, c.Ledger.Schema, postgres.DefaultSchema)
	l := &c.Ledger
	finite.Times(&l.PeerTimeout, &l.Lease, &l.ReadTimeout)
	l.Schema = cmp.Or(l.Schema, c.Schema)
	l.PeerTimeout = cmp.Or(l.PeerTimeout, reconciliation.DefaultPeerTimeout)
	l.Lease = cmp.Or(l.Lease, reconciliation.DefaultLease)
	l.ReadTimeout = cmp.Or(l.ReadTimeout, reconciliation.DefaultReadTimeout)
	l.PageSize = cmp.Or(l.PageSize, reconciliation.DefaultPageSize)
}

// Validate returns an error that names every invalid field.
func (c Config) Validate() error {
	c.setDefaults()
	errs := []error{
		c.Ledger.Validate(), // includes Schema
		engine.NotNegative("DedupWindow", c.DedupWindow), engine.NotNegative("MaxReplays", c.MaxReplays),
		engine.NotNegative("MaxInFlight", c.MaxInFlight), engine.NotNegative("MaxRecordBytes", c.MaxRecordBytes),
	}
	if c.Ledger.Schema != c.Schema {
		errs = append(errs, fmt.Errorf("Ledger.Schema %q differs from Schema %q: set only one", c.Ledger.Schema, c.Schema))
	}
	return errors.Join(errs...)
}

func (c *Client) query(statement string) string {
	return postgres.Statement(statement, c.config.Schema)
}
