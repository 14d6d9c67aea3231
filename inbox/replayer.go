package inbox

import (
	"context"
	"database/sql"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/inboxops"
)

// Replayer drives replays: it releases their events to the consumers' Subscribers and records each result. It keeps each replay's
// order and rate, and runs no handlers itself. Events with the same record key are handled in the order they failed.
//
// Any number of processes can run a Replayer. A lease in the database gives each replay to one process at a time. If that process
// stops or dies, another continues the replay. Each event is released once, by a compare-and-set in the transaction that records
// the release. A Replayer is safe for concurrent use.
type Replayer struct{ inner *inboxops.Replayer }

// NewReplayer returns a Replayer that uses db and never closes it. A nil logger logs nothing.
func NewReplayer(db *sql.DB, config ReplayerConfig, logger watermill.LoggerAdapter) (*Replayer, error) {
	inner, err := inboxops.NewReplayer(db, inboxops.ReplayerConfig(config), logger)
	if err != nil {
		return nil, err
	}
	return &Replayer{inner: inner}, nil
}

// Run drives every replay whose lease is free, until ctx ends or Close is called. It keeps trying during a database outage.
func (r *Replayer) Run(ctx context.Context) { r.inner.Run(ctx) }

// Running returns a channel that is closed once Run has started.
func (r *Replayer) Running() chan struct{} { return r.inner.Running() }

// Close stops Run and waits for it. Run gives its leases back, so other processes can continue at once. Close does not stop your
// own calls of Drive: cancel their context. You can call Close more than once. After Close, Run does nothing.
func (r *Replayer) Close() error { return r.inner.Close() }

// Drive drives one replay until each event has a result, and returns the replay. For a finished replay it returns at once.
//
// If ctx ends, Drive gives the lease back and returns the context's error. Any process can then continue the replay. Consumers
// still handle the events that were released.
//
// Drive returns ErrNotFound for an unknown id, and ErrReplayHeld while another process drives the replay. It returns
// ErrReplayStopped if an operator has stopped it or too many events have failed, in this call or earlier.
func (r *Replayer) Drive(ctx context.Context, id string) (ReplayJob, error) {
	job, err := r.inner.Drive(ctx, id)
	return publicJob(job), err
}

// ReplayerConfig configures a Replayer. The zero value is ready for production.
type ReplayerConfig struct {
	// Schema is the schema of the tables. The default is "millrace".
	Schema string
	// PollInterval is how often the Replayer looks for results. The default is 200 ms.
	PollInterval time.Duration
	// MaxInFlight limits how many released events of one replay can be without a result. An event that is parked again does not
	// count, nor does an event that waits behind it. The default is 100.
	MaxInFlight int
	// Lease is how long other processes wait before they take over the replay of a dead process. The default is 30 s.
	Lease time.Duration
	// SearchInterval is how often Run looks for replays whose lease is free. The default is 5 s.
	SearchInterval time.Duration
}

// Validate returns an error that names every invalid field.
func (c ReplayerConfig) Validate() error { return inboxops.ReplayerConfig(c).Validate() }
