// Package peers reads other services' databases for the commands and the console: their consumers, their dead letters, and the way
// of an event through them.
//
//	survey, err := peers.Begin(ctx, own, others, 5*time.Second)
//	trace, err := survey.Follow(ctx, history)
//
// Its statements need only the privileges of migrations.Peer, and work on a standby and on every released format. A peer that fails
// is reported as unknown. It never fails the reading of the others.
package peers

import (
	"context"
	"database/sql"
	"embed"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql
var statements embed.FS

// Database is a service's database. The one that the reader belongs to has no name.
type Database struct {
	Name   string
	DB     *sql.DB
	Schema string
}

// The values of Status.State.
const (
	OK      = "ok"
	Unknown = "unknown" // it has failed, so whatever it holds may be missing
	Same    = "same"    // it is left out, because it is the own database or an earlier peer
)

// Status says whether a peer has answered.
type Status struct {
	Name   string `json:"name"`
	State  string `json:"state"`
	Format int    `json:"format,omitempty"` // its newest migration
	Detail string `json:"detail,omitempty"` // why it is not OK
}

// Contact is one database during a survey.
type Contact struct {
	Database
	Format int
	Skew   time.Duration // how far its clock is ahead of this machine's
	Err    error         // why it is asked no more; show only the Status

	identity string
	sameAs   *Contact
	left     time.Duration // how long it may still take
}

// Survey is one reading of several databases. It is not safe for concurrent use.
type Survey struct {
	Peers []*Contact
	all   []*Contact // the own database first, if there is one
}

// Begin contacts all databases at the same time. Each peer may take patience for all its answers together, and postgres.Grace more
// if it falls silent in a statement. The own database is optional. Only ctx limits it, and only its errors are returned.
func Begin(ctx context.Context, own Database, others []Database, patience time.Duration) (*Survey, error) {
	s := &Survey{}
	if own.DB != nil {
		s.all = append(s.all, &Contact{Database: own})
	}
	for _, d := range others {
		s.Peers = append(s.Peers, &Contact{Database: d, left: patience})
	}
	s.all = append(s.all, s.Peers...)
	err := s.Ask(ctx, func(ctx context.Context, c *Contact) error { return c.greet(ctx) })
	// Services may share one list of peers, so each finds itself in it.
	first := map[string]*Contact{}
	for _, c := range s.all {
		if c.sameAs = first[c.identity]; c.sameAs == nil && c.Err == nil {
			first[c.identity] = c
		}
	}
	return s, err
}

// Ask calls question for each database that still answers, all at the same time. A peer's error goes to its Contact.
func (s *Survey) Ask(ctx context.Context, question func(context.Context, *Contact) error) error {
	var asking sync.WaitGroup
	var own error
	for _, c := range s.all {
		switch {
		case c.Name == "":
			asking.Go(func() { own = question(ctx, c) })
		case c.Err == nil && c.sameAs == nil:
			asking.Go(func() {
				began := time.Now()
				ctx, cancel := context.WithTimeout(ctx, c.left)
				defer cancel()
				if c.Err = question(ctx, c); c.Err != nil && ctx.Err() != nil {
					c.Err = ctx.Err() // drivers have their own words for it
				}
				c.left -= time.Since(began)
			})
		}
	}
	asking.Wait()
	return own
}

// gather is Ask for a question with an answer. The answers are in the order of s.all, and zero for a database without one.
func gather[T any](ctx context.Context, s *Survey, question func(context.Context, *reader) (T, error)) ([]T, error) {
	answers := make([]T, len(s.all))
	snapshot := postgres.Tx{
		Snapshot: true, ReadOnly: true, Rollback: true,
		Idle: longestStatement, Statement: longestStatement, Planning: postgres.IndexScans | postgres.NoWorkers,
	}
	err := s.Ask(ctx, func(ctx context.Context, c *Contact) error {
		return snapshot.Run(ctx, c.DB, func(tx *sql.Tx) error {
			answer, err := question(ctx, &reader{Contact: c, tx: tx})
			if err == nil {
				answers[slices.Index(s.all, c)] = answer
			}
			return err
		})
	})
	return answers, err
}

// longestStatement makes a server end the work and the transaction of a reader whose cancellation does not reach it.
const longestStatement = 30 * time.Second

// reader is a read-only transaction in one database.
type reader struct {
	*Contact
	tx *sql.Tx
}

// Statuses returns the state of each peer after the questions so far.
func (s *Survey) Statuses() (all []Status) {
	for _, c := range s.Peers {
		all = append(all, c.Status())
	}
	return all
}

// Silent returns the peers whose state is Unknown.
func Silent(all []Status) []Status {
	return slices.DeleteFunc(slices.Clone(all), func(p Status) bool { return p.State != Unknown })
}

// Status returns the state of the peer after the questions so far.
func (c *Contact) Status() Status {
	status := Status{Name: c.Name, State: OK, Format: c.Format}
	switch {
	case errors.Is(c.Err, postgres.ErrOldPeer):
		status.State, status.Detail = Unknown, postgres.ErrOldPeer.Error()
	case c.Err != nil:
		status.State, status.Detail = Unknown, postgres.DescribePeer(c.Err)
	case c.sameAs != nil && c.sameAs.Name == "":
		status.State, status.Detail = Same, "it is this service's own database"
	case c.sameAs != nil:
		status.State, status.Detail = Same, "it is the same database as the peer "+c.sameAs.Name
	}
	return status
}

// greet reads the database's format, identity and clock.
func (c *Contact) greet(ctx context.Context) error {
	return postgres.OnConn(ctx, c.DB, func(ctx context.Context, conn *sql.Conn) error {
		var there time.Time
		began := time.Now()
		if err := conn.QueryRowContext(ctx, c.statement("greet"), c.Schema).Scan(&c.Format, &c.identity, &there); err != nil {
			return err
		}
		// The server read its clock during the round trip, so only a time outside the round trip counts.
		c.Skew = max(time.Until(there), min(there.Sub(began), 0))
		if c.Format < postgres.OldestFormat {
			return postgres.ErrOldPeer
		}
		return nil
	})
}

func (c *Contact) statement(name string) string {
	text, err := statements.ReadFile("sql/" + name + ".sql")
	if err != nil {
		panic(fmt.Errorf("peers: %w", err)) // the names are constants
	}
	return postgres.Statement(string(text), c.Schema)
}
