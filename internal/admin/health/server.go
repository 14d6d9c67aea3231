package health

import (
	"context"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	minServerVersion = 140000
	// Shorter timeouts interrupt the relay's work under load.
	shortStatement = 30 * time.Second
	shortLock      = 5 * time.Second
)

// settings are the server's effective settings for this role and database.
type settings struct {
	version                                          int
	versionText, synchronousCommit, wal, isolation   string
	jit, planCache, encoding                         string
	standby, fsync, fullPages                        bool
	idleInTransaction, statementTimeout, lockTimeout int64 // milliseconds, 0 = none
}

func (e *examination) settings(ctx context.Context) (s settings) {
	e.row(ctx, e.file("server"))(&s.version, &s.versionText, &s.standby, &s.synchronousCommit, &s.fsync, &s.fullPages,
		&s.wal, &s.isolation, &s.idleInTransaction, &s.statementTimeout, &s.lockTimeout, &s.jit, &s.planCache, &s.encoding)
	return s
}

func (s settings) checkWAL() Result {
	return ok("%s; only Debezium as the carrier needs logical", s.wal)
}
func (s settings) checkIsolation() Result   { return ok("%s", s.isolation) }
func (s settings) checkLockTimeout() Result { return bound("lock_timeout", s.lockTimeout, shortLock) }

func (s settings) checkStatementTimeout() Result {
	return bound("statement_timeout", s.statementTimeout, shortStatement)
}

func (s settings) checkPlanner() Result {
	return ok("jit=%s, plan_cache_mode=%s; the relay itself prepares nothing", s.jit, s.planCache)
}

func (s settings) checkVersion() Result {
	if s.version < minServerVersion {
		return failed("%s: PostgreSQL 14 or newer is required", s.versionText)
	}
	return ok("%s", s.versionText)
}

func (s settings) checkEncoding() Result {
	if err := postgres.CheckEncoding(s.encoding); err != nil {
		return warning("%v", err)
	}
	return ok("%s", s.encoding)
}

func (s settings) checkPrimary() Result {
	if s.standby {
		return failed("this is a standby, where nothing can be written or relayed: give the primary's address")
	}
	return ok("it is the primary")
}

func (s settings) checkCommit() Result {
	if s.synchronousCommit == "off" {
		return warning("off: transactions with events still wait for the disk, but a crash can lose receipts, and their events are sent again; set it on for this role")
	}
	return ok("%s", s.synchronousCommit)
}

func (s settings) checkCrashSafety() Result {
	if !s.fsync || !s.fullPages {
		return warning("fsync=%t, full_page_writes=%t: a power cut can destroy the database; turn both on", s.fsync, s.fullPages)
	}
	return ok("fsync and full_page_writes are on")
}

func (s settings) checkIdle() Result {
	if s.idleInTransaction == 0 {
		return warning("idle_in_transaction_session_timeout=0: a hanging transaction blocks vacuum. Set a limit, such as 1min, for the roles of writers")
	}
	return ok("idle_in_transaction_session_timeout=%s", milliseconds(s.idleInTransaction))
}

// bound checks that a timeout is not too short.
func bound(setting string, value int64, short time.Duration) Result {
	switch {
	case value == 0:
		return ok("%s=0: none for this role", setting)
	case milliseconds(value) < short:
		return warning("%s=%s: this can cancel the relay's statements under load. Set it for this role to %s or more", setting, milliseconds(value), short)
	}
	return ok("%s=%s", setting, milliseconds(value))
}

func milliseconds(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

// maxSkew is how far clocks may be apart.
const maxSkew = time.Second

// clockSQL reads how far the schema's clock is ahead of the server's, in milliseconds.
const clockSQL = `select (extract(epoch from {{schema}}.clock() - clock_timestamp()) * 1000)::bigint`

func (e *examination) databaseClock(ctx context.Context) Result {
	var skew int64
	e.row(ctx, clockSQL)(&skew)
	if d := milliseconds(skew); d.Abs() > maxSkew {
		return warning("clock() is %s off the server's clock: it was replaced, so leases and due times follow it; restore it from \"millrace migrate sql\"", d)
	}
	return ok("clock() is the server's clock")
}

func (e *examination) machineClock(ctx context.Context) Result {
	began := time.Now()
	var there time.Time
	e.row(ctx, "select clock_timestamp()")(&there)
	// The server read its clock during the round trip, so only a time outside the round trip counts as skew.
	skew, roundTrip := max(time.Until(there), min(there.Sub(began), 0)), time.Since(began).Round(100*time.Microsecond)
	if skew.Abs() > maxSkew {
		harm := "records get this machine's time, and Kafka 4 refuses them if that is over an hour ahead"
		if e.Alone {
			harm = "measured latencies are wrong by as much"
		}
		return warning("the server's clock is %s off this machine's, round trip %s: %s; synchronise both",
			skew.Round(time.Millisecond), roundTrip, harm)
	}
	return ok("the server's clock and this machine's agree within %s, round trip %s", maxSkew, roundTrip)
}
