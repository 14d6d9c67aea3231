package migrations

import (
	"cmp"
	_ "embed"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

const (
	// lockTimeout limits the wait for one table, because all later statements on that table queue behind the waiting one. It is
	// below the default deadlock_timeout, so in a deadlock the migration gives way and the business transaction continues.
	lockTimeout = 200 * time.Millisecond
	// consumersTimeout is the longest wait for a consumers' table. Handlers overlap, so the table is free only after a wait that
	// is longer than one handler.
	consumersTimeout = 5 * time.Second
	// maxPause is the longest time between two attempts that have waited for lockTimeout.
	maxPause = 2 * time.Second

	pauseRemedy = `If slow handlers hold it, run "millrace consumer pause NAME" for each consumer, and "millrace consumer resume NAME" after the migration`
)

//go:embed sql/lock_first.sql
var lockFirstSQL string

// locking matches a statement that locks a consumers' table. The first group is set if the lock also blocks reads.
var locking = regexp.MustCompile(`(?m)^(?:((?:alter|lock|drop) table|drop trigger \w+ on)|create [a-z ]*(?:index|trigger) [^;]*?\son)` +
	` \{\{schema\}\}\.(inbox\w*|external_\w+)`)

// consumersLocks are the locks that some migrations need on tables which only consumers write.
type consumersLocks struct {
	tables    []string // in the order in which they are locked
	exclusive map[string]bool
}

func locksOf(statements string) consumersLocks {
	l := consumersLocks{exclusive: map[string]bool{}}
	for _, match := range locking.FindAllStringSubmatch(statements, -1) {
		table := match[2]
		l.exclusive[table] = l.exclusive[table] || match[1] != ""
		switch {
		case slices.Contains(l.tables, table):
		case table == "inbox": // a handler takes it first, and may need the others before it can end
			l.tables = slices.Insert(l.tables, 0, table)
		default:
			l.tables = append(l.tables, table)
		}
	}
	return l
}

// take returns the SQL that takes the locks, and then limits each further wait to lockTimeout. It must run before any other table
// is locked: writers would queue behind that lock for the whole wait.
func (l consumersLocks) take(wait time.Duration) string {
	limit := fmt.Sprintf("set local lock_timeout = '%s';\n", postgres.Milliseconds(lockTimeout))
	if len(l.tables) == 0 {
		return limit
	}
	var rows []string
	for _, table := range l.tables {
		mode := "share row exclusive"
		if l.exclusive[table] {
			mode = "access exclusive"
		}
		rows = append(rows, fmt.Sprintf("('%s', '%s')", table, mode))
	}
	return strings.NewReplacer("{{wait}}", postgres.Milliseconds(wait), "{{locks}}", strings.Join(rows, ", "), "{{remedy}}", pauseRemedy).Replace(lockFirstSQL) + limit
}

// patience decides how long the attempts at one migration wait for the consumers' tables.
type patience struct {
	failures int
	tables   []string             // of the latest attempt
	holding  map[string]time.Time // the transactions that hold them, and when each was first seen
	hopeless bool                 // one of them outlasts any wait, as pg_dump does
}

// lock returns the SQL with which an attempt at these statements begins.
func (p *patience) lock(statements string) string {
	locks := locksOf(statements)
	p.tables = locks.tables
	return locks.take(p.wait())
}

func (p *patience) wait() time.Duration {
	if p.hopeless || len(p.tables) == 0 {
		return lockTimeout
	}
	return backoff.Doubled(p.failures, lockTimeout, consumersTimeout)
}

// failed notes a failed attempt, and the transactions that hold its tables now. It returns a pause in which consumers catch up.
func (p *patience) failed(holding []string, now time.Time) time.Duration {
	pause := max(backoff.Doubled(p.failures, lockTimeout, maxPause), p.wait())
	before := p.holding
	p.failures, p.holding, p.hopeless = p.failures+1, map[string]time.Time{}, false
	for _, tx := range holding {
		p.holding[tx] = cmp.Or(before[tx], now)
		p.hopeless = p.hopeless || now.Sub(p.holding[tx]) > consumersTimeout
	}
	return pause
}
