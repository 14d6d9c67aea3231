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
	// lockTimeout is the first wait for one table, and the default of Config.LockWait. All later statements on that table queue
	// behind the waiting one. It is below the default deadlock_timeout, so in a deadlock the migration gives way and the business
	// transaction continues.
	lockTimeout = 200 * time.Millisecond
	maxLockWait = time.Hour
	// consumersTimeout is the longest wait for a consumers' table, unless Config.LockWait is longer. Handlers overlap, so the
	// table is free only after a wait that is longer than one handler.
	consumersTimeout = 5 * time.Second
	// maxPause is the longest time between two attempts that have waited for lockTimeout.
	maxPause = 2 * time.Second

	lockWaitRemedy = `If a table is never free, run "millrace migrate %s --lock-wait DURATION", with more time than your longest ` +
		`transaction takes. Requests that use the table then wait too`
	pauseRemedy = `If slow handlers hold it, run "millrace consumer pause NAME" for each consumer, and "millrace consumer resume NAME" after the migration`
)

//go:embed sql/lock_first.sql
var lockFirstSQL string

// locking matches a statement that locks a table. The first group is set if the lock also blocks reads.
var locking = regexp.MustCompile(`(?m)^(?:((?:alter|lock|drop) table|drop trigger \w+ on)|create [a-z ]*(?:index|trigger) [^;]*?\son)` +
	` \{\{schema\}\}\.(\w+)`)

// tableLocks are the locks that some migrations need.
type tableLocks struct {
	consumers []string // the tables that only consumers write, in the order in which they are locked
	others    []string
	exclusive map[string]bool
}

func locksOf(statements string) tableLocks {
	l := tableLocks{exclusive: map[string]bool{}}
	for _, match := range locking.FindAllStringSubmatch(statements, -1) {
		table := match[2]
		l.exclusive[table] = l.exclusive[table] || match[1] != ""
		switch {
		case slices.Contains(l.consumers, table):
		case table == "inbox": // a handler takes it first, and may need the others before it can end
			l.consumers = slices.Insert(l.consumers, 0, table)
		case strings.HasPrefix(table, "inbox"), strings.HasPrefix(table, "external_"):
			l.consumers = append(l.consumers, table)
		default:
			l.others = append(l.others, table)
		}
	}
	return l
}

// take returns the SQL that locks the consumers' tables within wait, and then limits each further wait. It must run before any
// other table is locked: writers would queue behind that lock for the whole wait.
func (l tableLocks) take(wait, further time.Duration) string {
	limit := fmt.Sprintf("set local lock_timeout = '%s';\n", postgres.Milliseconds(further))
	if len(l.consumers) == 0 {
		return limit
	}
	var rows []string
	for _, table := range l.consumers {
		mode := "share row exclusive"
		if l.exclusive[table] {
			mode = "access exclusive"
		}
		rows = append(rows, fmt.Sprintf("('%s', '%s')", table, mode))
	}
	return strings.NewReplacer("{{wait}}", postgres.Milliseconds(wait), "{{locks}}", strings.Join(rows, ", "), "{{remedy}}", pauseRemedy).Replace(lockFirstSQL) + limit
}

// patience decides how long the attempts at one migration wait for tables.
type patience struct {
	longest  time.Duration // Config.LockWait
	failures int
	limit    time.Duration        // up to which the waits of the latest attempt can grow
	awaited  []string             // the tables whose wait can grow
	holding  map[string]time.Time // the transactions that hold them, and when each was first seen
	hopeless bool                 // one of them outlasts any wait, as pg_dump does
}

// lock returns the SQL with which an attempt at these statements begins.
func (p *patience) lock(statements string) string {
	locks := locksOf(statements)
	p.limit, p.awaited = p.longest, locks.consumers
	if len(locks.consumers) > 0 {
		p.limit = max(p.longest, consumersTimeout)
	}
	if p.longest > lockTimeout {
		p.awaited = slices.Concat(locks.consumers, locks.others)
	}
	return locks.take(p.wait(), min(p.wait(), p.longest))
}

func (p *patience) wait() time.Duration {
	if p.hopeless {
		return lockTimeout
	}
	return backoff.Doubled(p.failures, lockTimeout, max(p.limit, lockTimeout))
}

// failed notes a failed attempt, and the transactions that hold its tables now. It returns a pause in which their users catch up.
func (p *patience) failed(holding []string, now time.Time) time.Duration {
	pause := max(backoff.Doubled(p.failures, lockTimeout, maxPause), p.wait())
	before := p.holding
	p.failures, p.holding, p.hopeless = p.failures+1, map[string]time.Time{}, false
	for _, tx := range holding {
		p.holding[tx] = cmp.Or(before[tx], now)
		p.hopeless = p.hopeless || now.Sub(p.holding[tx]) > max(p.longest, consumersTimeout)
	}
	return pause
}
