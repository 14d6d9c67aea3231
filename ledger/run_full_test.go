//go:build full

package ledger_test

import (
	"context"
	"database/sql"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
)

func TestAHealthySystemBalancesWhileItIsWrittenTo(t *testing.T) {
	s := newShop(t, 3)
	s.changes("o", 60, 5)
	s.settled()
	stop := s.writers(4)
	var last int64
	for i := range 4 {
		report := s.run(s.config())
		require.True(t, report.Balanced, "run %d: %v", i, found(report))
		require.Equal(t, report.Operations, report.Sum)
		require.GreaterOrEqual(t, report.Operations, last)
		last = report.Operations
	}
	stop()
	require.Greater(t, last, int64(300), "nothing was written meanwhile")
	s.settled()
	report := s.run(s.config())
	require.True(t, report.Balanced)
	require.Equal(t, value[int64](s, `select count(*) from operation`), report.Operations)
	require.Equal(t, map[ledger.Category]int64{
		ledger.NoIntent: 0, ledger.KnownFailure: 0, ledger.Consumed: report.Operations, ledger.PublishedPending: 0, ledger.NotPublished: 0, ledger.Unknown: 0,
	}, report.Categories)
	require.Equal(t, map[string]int64{"done": report.Operations}, report.States)
	require.Equal(t, report.Operations, report.Objective.Published)
}

// copyOf starts a standby on a copy of a stopped primary's data. It follows the server at primary, or no server if
// primary is "".
func copyOf(t *testing.T, stopped *service.Postgres, primary string) *sql.DB {
	t.Helper()
	config := stopped.Config()
	from := filepath.Join(config.StateDir, "postgres", "data")
	config.StateDir, config.Settings = testkit.StateDir(t), map[string]string{"primary_conninfo": primary}
	into := filepath.Join(config.StateDir, "postgres")
	require.NoError(t, exec.Command("cp", "-a", filepath.Dir(from), into).Run())
	require.NoError(t, os.Remove(filepath.Join(into, "port"))) // the primary's
	data := filepath.Join(into, "data")
	// Copy an existing file, so that the server's user owns the result.
	require.NoError(t, exec.Command("cp", "-a", filepath.Join(data, "PG_VERSION"), filepath.Join(data, "standby.signal")).Run())
	standby, err := service.StartPostgres(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, standby.Stop()) })
	return testkit.Open(t, "postgres", standby.DSN())
}

// A standby's snapshot lists no transaction in progress, so its rows would be missing. A run may read from the standby once it has
// caught up.
func TestAStandbyTakesNoWatermarkAndGivesEvidenceOnceItHasIt(t *testing.T) {
	server := testkit.StartPostgres(t)
	s := &shop{t: t, db: testkit.Open(t, "postgres", server.DSN()), topic: testkit.Topic(t, 2)}
	migrate(s)
	s.exec(shopTables)
	s.changes("o", 10, 2)
	testkit.RefuseWALFunctions(t, s.db)
	require.NoError(t, s.db.Close())
	require.NoError(t, server.Stop())
	left, follower := copyOf(t, server, ""), copyOf(t, server, server.DSN())
	s.db = testkit.Open(t, "postgres", testkit.RestartPostgres(t, server).DSN())

	l, err := ledger.New(left, s.config(), nil)
	require.NoError(t, err)
	_, err = l.Run(t.Context())
	require.ErrorIs(t, err, reconciliation.ErrStandby)

	s.settled()
	stray := s.record("stray", "{}")
	s.produce(stray)
	config := s.config()
	config.Replica, config.ReplicaWait = left, 100*time.Millisecond
	_, err = s.ledger(config).Run(t.Context())
	require.ErrorIs(t, err, reconciliation.ErrReplicaBehind)
	require.ErrorContains(t, err, "ReplicaWait")

	config.Replica, config.ReplicaWait = follower, soon
	report := s.run(config)
	require.Equal(t, []string{"extra_in_topic " + place(stray)}, found(report))
	require.Equal(t, map[string]int64{"done": 20}, report.States)
	require.Equal(t, s.run(s.config()).Categories, report.Categories)
}

func TestATopicMadeAnewDuringARunDoesNotStopAllRuns(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*shop){
		"made anew": func(s *shop) { s.wipe(func(*kgo.Record) bool { return true }) },
		"deleted":   func(s *shop) { testkit.DeleteTopic(s.t, testkit.Kafka(s.t), s.topic) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, 1)
			s.changes("a", 10, 2)
			s.settled()
			config := s.bare()
			config.PageSize, config.ReadTimeout = 5, 2*time.Second
			s.interruptIn(config, reconciliation.PassTopic)
			end(s)
			var err error
			for range 3 {
				if _, err = s.ledger(config).Run(t.Context()); err == nil {
					break
				}
			}
			require.NoError(t, err)
		})
	}
}

// Records keep coming, and never reach the end that the run waits for.
func TestATopicMadeAnewAndWrittenToDuringARunDoesNotKeepItFromItsEnd(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("a", 50, 2)
	s.settled()
	config := s.bare()
	config.PageSize, config.ReadTimeout = 5, 2*time.Second
	s.interruptIn(config, reconciliation.PassTopic)
	s.wipe(func(*kgo.Record) bool { return true })
	ctx, cancel := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	writing.Go(func() {
		slowly := time.NewTicker(time.Second)
		defer slowly.Stop()
		for {
			s.produce(s.record("", "x"))
			select {
			case <-slowly.C:
			case <-ctx.Done():
				return
			}
		}
	})
	defer writing.Wait()
	defer cancel()
	limited, stop := context.WithTimeout(t.Context(), 2*soon)
	defer stop()
	_, err := s.ledger(config).Run(limited)
	require.NoError(t, err)
}

func TestTheProofSurvivesARestartButNotAFailover(t *testing.T) {
	server := testkit.StartPostgres(t)
	s := &shop{t: t, db: testkit.Open(t, "postgres", server.DSN()), topic: testkit.Topic(t, 2)}
	migrate(s)
	s.exec(shopTables)
	s.past()
	config := small(s.bare())
	s.run(config)
	require.NoError(t, s.db.Close())
	require.NoError(t, server.Stop())
	standby := copyOf(t, server, "")
	s.db = testkit.Open(t, "postgres", testkit.RestartPostgres(t, server).DSN())
	s.change("lost", 1)
	s.settled()
	require.True(t, s.continued(config).Balanced)

	s.db = standby
	require.True(t, value[bool](s, `select pg_promote()`))
	report := s.incremental(config)
	require.False(t, report.Incremental)
	require.Len(t, found(report), 1)
	require.Equal(t, eventID("lost", 1), report.Anomalies[0].EventID)
}
