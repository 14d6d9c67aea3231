package main

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/millrace-go/millrace/internal/process/backoff"
)

// serviceMarker is the environment variable that makes this executable run a faultContender. It holds the serviceSettings.
const serviceMarker = "MILLRACE_BENCH_SERVICE"

// flagFile is a file in the turn's directory, whose existence tells the other process something. It works during an outage too.
type flagFile string

const (
	failFirst flagFile = "fail-first" // the handler fails for event 0
	failAll   flagFile = "fail-all"
	pause     flagFile = "pause"  // from the middle event on, the handler waits between its insert and its commit
	paused    flagFile = "paused" // the handler's answer to pause
	slow      flagFile = "slow"   // the handler takes slowHandlerTime
)

var errPlanned = errors.New("the handler fails as planned")

func (f flagFile) set(dir string) error {
	return os.WriteFile(filepath.Join(dir, string(f)), nil, 0o600)
}
func (f flagFile) clear(dir string) error { return os.Remove(filepath.Join(dir, string(f))) }

func (f flagFile) isSet(dir string) (bool, error) {
	_, err := os.Stat(filepath.Join(dir, string(f)))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// serviceSettings describes the process of a faultContender.
type serviceSettings struct {
	Contender, Consumer, Topic, Database, Dir string
	Brokers                                   []string
	Consumers                                 int
	RelayOnly                                 bool
}

func runService(ctx context.Context, s serviceSettings) error {
	t := &queueTurn{turn: &turn{id: s.Consumer, topic: s.Topic, brokers: s.Brokers}, dsn: s.Database, eventsPerEffect: 1, consumers: s.Consumers}
	t.logLevel.Set(slog.LevelInfo)
	t.afterEffect = func(ctx context.Context, n int) error {
		return errors.Join(s.failIfAsked(n), s.pauseIfAsked(ctx, n), s.delayIfAsked(ctx))
	}
	q, err := faultContenderNamed(s.Contender).open(ctx, t, s.RelayOnly)
	if err != nil {
		return err
	}
	return errors.Join(q.run(ctx), q.close())
}

func (s serviceSettings) failIfAsked(n int) error {
	all, allErr := failAll.isSet(s.Dir)
	first, firstErr := failFirst.isSet(s.Dir)
	if err := errors.Join(allErr, firstErr); err != nil {
		return err
	}
	if all || first && n == 0 {
		return errPlanned
	}
	return nil
}

func (s serviceSettings) delayIfAsked(ctx context.Context) error {
	asked, err := slow.isSet(s.Dir)
	if err != nil || !asked {
		return err
	}
	return backoff.Sleep(ctx, slowHandlerTime)
}

func (s serviceSettings) pauseIfAsked(ctx context.Context, n int) error {
	if n < faultEvents/2 {
		return nil
	}
	for {
		if asked, err := pause.isSet(s.Dir); err != nil || !asked {
			return err
		}
		if err := errors.Join(paused.set(s.Dir), backoff.Sleep(ctx, 50*time.Millisecond)); err != nil {
			return err
		}
	}
}
