package health

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/admin/peers"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/postgres"
	engine "github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

// The purposes of a database role.
const (
	ForRelay     = string(migrations.Relay)
	ForWriter    = string(migrations.Writer)
	ForConsumer  = string(migrations.Consumer)
	ForOperator  = string(migrations.Operator)
	ForRetention = string(migrations.Retention)
	ForReconcile = string(migrations.Reconcile)
	ForErasure   = string(migrations.Erasure)
)

// Purposes lists the allowed values of Config.For.
var Purposes = []string{ForRelay, ForWriter, ForConsumer, ForOperator, ForRetention, ForReconcile, ForErasure}

// Config describes the setup that the checks expect.
type Config struct {
	// Schema holds the tables. Default "millrace".
	Schema string

	// Publisher is the configuration that the relay sends with.
	Publisher kafka.PublisherConfig

	// DatabaseURL is the address of Services.DB, which may set the size of a service's pool.
	DatabaseURL string

	// DirectURL is the address at which the relay listens for notifications. By default, the relay does not listen.
	DirectURL string

	// ListenElsewhere says that DirectURL is not the address of Services.DB.
	ListenElsewhere bool

	// For lists the Purposes of the connected role. A check fails if the role lacks a privilege that they need. The default is ForRelay.
	For []string

	// Topics are checked in addition to the topics that the outbox has events for.
	Topics []string

	// Window says how long the inbox recognises duplicates, and how late they can arrive. The default is 14 days,
	// without horizon and lease.
	Window retention.Window

	// OutboxAge is how long events are kept, unless cleaners have recorded their own ages. The default is that of retention.Config.
	OutboxAge time.Duration

	// LongTransaction is how long a transaction may hold the horizon back before it is a warning. Default 5 min.
	LongTransaction time.Duration

	// Timeout bounds each check, except for the wait for a coordinator's election. Default 5 s.
	Timeout time.Duration
}

func (c *Config) setDefaults() {
	c.Schema = cmp.Or(c.Schema, postgres.DefaultSchema)
	if len(c.For) == 0 {
		c.For = []string{ForRelay}
	}
	c.Window.Dedup = cmp.Or(c.Window.Dedup, engine.DefaultDedupWindow)
	c.LongTransaction = cmp.Or(c.LongTransaction, 5*time.Minute)
	c.Timeout = cmp.Or(c.Timeout, 5*time.Second)
	c.Publisher.Compression = cmp.Or(c.Publisher.Compression, kafka.CompressionNone)
	c.Publisher.MaxMessageBytes = cmp.Or(c.Publisher.MaxMessageBytes, transport.DefaultMaxMessageBytes)
}

// Validate checks the fields that come from the user, and names every invalid one.
func (c Config) Validate() error {
	c.setDefaults()
	var errs []error
	for _, purpose := range c.For {
		if !slices.Contains(Purposes, purpose) {
			errs = append(errs, fmt.Errorf("--for %q is unknown: use one of %s", purpose, strings.Join(Purposes, ", ")))
		}
	}
	for _, topic := range c.Topics {
		if err := naming.ValidateTopic(topic); err != nil {
			errs = append(errs, fmt.Errorf("--topic: %w", err))
		}
	}
	if c.LongTransaction < 0 {
		errs = append(errs, fmt.Errorf("--long-transaction %s is negative: use a duration such as 5m", c.LongTransaction))
	}
	if c.Timeout < 0 {
		errs = append(errs, fmt.Errorf("--timeout %s is negative: use a duration such as 5s", c.Timeout))
	}
	return errors.Join(errs...)
}

// Services are the servers to check. For each server, set either the connection or the error that prevented it.
type Services struct {
	DB            *sql.DB
	DatabaseError error
	Kafka         *kgo.Client
	KafkaError    error
	OtherBroker   bool // there is no Kafka to check
	Alone         bool // PostgreSQL is the broker
	Peers         []peers.Database

	// Forwarders searches the tables of watermill-sql, which only the command adopt knows. Without it, that check is skipped.
	Forwarders func(ctx context.Context, db *sql.DB, schema string, limits ForwarderLimits) (found []ForwarderBacklog, unknown []string, err error)
}
