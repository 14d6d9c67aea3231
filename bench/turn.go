package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/lib/pq" // also the driver "postgres"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/measure"
)

// eventType is the type of every event.
const eventType = "order.changed"

// contender is a relay to compare.
type contender interface {
	name() string
	// settings says in words how it is set up.
	settings() string
	// events returns how many of the requested events the contender relays.
	events(o options) int
	// fill makes the contender's outbox in the empty database of the turn and fills it.
	fill(ctx context.Context, t *turn) error
	// command is the relay.
	command(t *turn) (*exec.Cmd, error)
	// clean removes the contender's resources outside the turn's database.
	clean(ctx context.Context, t *turn) error
}

// turn is one run of one contender, in a database, on a topic and in a directory of its own.
type turn struct {
	contender string
	id        string
	events    int
	keys      int
	database  *url.URL
	db        *sql.DB
	admin     *kgo.Client
	brokers   []string
	topic     string
	dir       string
}

// take runs one turn of a relay.
func (s *stage) take(ctx context.Context, c contender, run int) (f figures, err error) {
	err = s.inTurn(ctx, c.name(), run, func(t *turn) (err error) {
		t.events, t.keys, t.dir = c.events(s.options), s.options.keys, filepath.Join(s.dir, t.id)
		if err := os.Mkdir(t.dir, 0o700); err != nil {
			return err
		}
		defer func() {
			cleaning, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
			defer cancel()
			err = errors.Join(err, c.clean(cleaning, t), os.RemoveAll(t.dir))
		}()
		if err := c.fill(ctx, t); err != nil {
			return err
		}
		// Fresh statistics and an even start, as in a database that has been at work for a while.
		if err := t.exec(ctx, "analyze", "checkpoint"); err != nil {
			return err
		}
		f, err = t.relay(ctx, c)
		return err
	})
	return f, err
}

// inTurn gives work a database and a topic, and then removes them.
func (s *stage) inTurn(ctx context.Context, name string, run int, work func(*turn) error) (err error) {
	t := &turn{contender: name, id: fmt.Sprintf("%s_%d", name, run), topic: fmt.Sprintf("%s.%d", name, run), admin: s.client, brokers: s.brokers}
	if err := createTopics(ctx, s.client, partitions, t.topic); err != nil {
		return err
	}
	address, err := url.Parse(s.database)
	if err != nil {
		return err
	}
	address.Path = "/" + t.id
	t.database = address
	if _, err := s.db.ExecContext(ctx, "create database "+pq.QuoteIdentifier(t.id)); err != nil {
		return err
	}
	if t.db, err = sql.Open("postgres", address.String()); err != nil {
		return err
	}
	defer func() {
		cleaning, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
		defer cancel()
		err = errors.Join(err, t.db.Close(), deleteTopics(cleaning, s.client, t.topic))
		_, dropErr := s.db.ExecContext(cleaning, "drop database "+pq.QuoteIdentifier(t.id)+" with (force)")
		err = errors.Join(err, dropErr)
	}()
	return work(t)
}

func (t *turn) exec(ctx context.Context, statements ...string) error {
	for _, statement := range statements {
		if _, err := t.db.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// relay runs the relay until everything is on the topic, and counts.
func (t *turn) relay(ctx context.Context, c contender) (f figures, err error) {
	command, err := c.command(t)
	if err != nil {
		return figures{}, err
	}
	p, err := start(command, filepath.Join(t.dir, "relay.log"))
	if err != nil {
		return figures{}, err
	}
	err = t.awaitRecords(ctx, p)
	rss, rssErr := p.PeakRSS()
	if err = errors.Join(err, p.stop()); err != nil {
		return figures{}, err
	}
	if rssErr == nil { // it is only told on Linux
		f.RSSMiB = float64(rss) / (1 << 20)
	}
	f.CPUPerEvent = float64(p.CPU().Microseconds()) / float64(t.events)
	counted := newTally(t.events, t.keys)
	if err := scan(ctx, t.brokers, t.topic, counted.add); err != nil {
		return figures{}, err
	}
	f.Seconds, f.EventsPerSecond = counted.rate()
	f.Lost, f.Duplicated, f.Reordered = counted.lost(), counted.Duplicated, counted.Reordered
	return f, nil
}

// awaitRecords waits until the topic has as many records as events and has not grown for a second. That second catches
// duplicates and lets the relay store its progress. The wait also ends after a long time without progress. Missing events
// then count as lost.
func (t *turn) awaitRecords(ctx context.Context, p *process) error {
	var last int64 = -1
	moved := time.Now()
	return p.await(ctx, func(ctx context.Context) (bool, error) {
		records, err := measure.Appended(ctx, t.admin, t.topic)
		if err != nil {
			return false, err
		}
		if records != last {
			last, moved = records, time.Now()
		}
		quiet := time.Since(moved)
		return records >= int64(t.events) && quiet > time.Second || quiet > patience, nil
	})
}
