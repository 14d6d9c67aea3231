package consumer_test

import (
	"errors"
	"net"
	"testing"

	"github.com/lib/pq"
	"github.com/stretchr/testify/assert"

	"github.com/millrace-go/millrace/event"
	f "github.com/millrace-go/millrace/internal/consumer/failure"
)

func TestJudgeGivesEachSituationItsVerdict(t *testing.T) {
	for _, c := range []struct {
		situation string
		facts     f.Facts
		want      f.Verdict
	}{
		{"a handler's error", f.Facts{}, f.Failed},
		{"a permanent error after a lost connection", f.Facts{Error: f.Permanent, Tx: f.Lost}, f.Failed},
		{"a handler in a batch asks to wait", f.Facts{Error: f.Postponed, Company: f.Behind}, f.Failed},
		{"an unreachable webhook", f.Facts{Error: f.Disconnected}, f.Failed},
		{"another database's full disk", f.Facts{Error: f.Refused}, f.Failed},
		{"a foreign table's server is down", f.Facts{Error: f.SessionEnded, Tx: f.Aborted}, f.Failed},
		{"a statement's own time limit drops the connection", f.Facts{Tx: f.Lost, Answers: true}, f.Failed},
		{"another connection waits for our row", f.Facts{Error: f.CancelledWait}, f.Failed},
		{"Rollback, then an error", f.Facts{Tx: f.Ended}, f.Failed},
		{"a deferred constraint", f.Facts{Step: f.Finish}, f.Failed},
		{"a slow handler", f.Facts{TimedOut: true}, f.OutOfTime},
		{"a slow statement drops the connection", f.Facts{TimedOut: true, Tx: f.Lost}, f.OutOfTime},
		{"nil after the transaction's time", f.Facts{Step: f.Finish, Tx: f.Ended, TimedOut: true}, f.OutOfTime},
		{"a statement while rows are open", f.Facts{Error: f.BadConn}, f.RowsOpen},
		{"rows left open", f.Facts{Step: f.Finish, Tx: f.Busy}, f.RowsOpen},
		{"nil after a failed statement", f.Facts{Step: f.Finish, Tx: f.Aborted}, f.Ignored},
		{"Rollback, then nil", f.Facts{Step: f.Finish, Tx: f.Ended}, f.RolledBack},
		{"Commit, then an outage", f.Facts{Error: f.Declared, Tx: f.Committed}, f.SelfCommit},
		{"ROLLBACK, then a conflict", f.Facts{Error: f.Conflict, Tx: f.Escaped}, f.SelfRollback},

		{"the handler declares an outage", f.Facts{Error: f.Declared}, f.Outage},
		{"lock_timeout", f.Facts{Error: f.LockTimeout}, f.LockWait},
		{"statement_timeout in a wait for a row", f.Facts{Error: f.CancelledWait, Tx: f.Aborted, TimedOut: true}, f.LockWait},
		{"a late start", f.Facts{TimedOut: true, Excused: true}, f.NoTime},
		{"a full pool", f.Facts{TimedOut: true, Starved: true}, f.NoTime},
		{"the database is gone", f.Facts{Tx: f.Lost}, f.ConnectionLost},
		{"a shutdown drops the connection", f.Facts{Tx: f.Lost, Stopped: true, Answers: true}, f.ConnectionLost},
		{"no answer to COMMIT", f.Facts{Step: f.Commit, Error: f.Disconnected}, f.Unknown},

		{"a serialization failure", f.Facts{Error: f.Conflict}, f.Doubt},
		{"a serialization failure at COMMIT", f.Facts{Step: f.Finish, Error: f.Conflict}, f.Doubt},
		{"temp_file_limit", f.Facts{Error: f.Refused, Tx: f.Aborted}, f.Doubt},
		{"only this session is terminated", f.Facts{Error: f.SessionEnded, Tx: f.Lost, Answers: true}, f.Doubt},

		{"batch: an error without savepoints", f.Facts{Company: f.Unprotected, Error: f.Permanent}, f.Again},
		{"batch: a panic", f.Facts{Company: f.Unprotected, Error: f.Unwound}, f.Failed},
		{"batch: a slow handler", f.Facts{Company: f.Behind, TimedOut: true}, f.OutOfTime},
		{"batch: no time left behind others", f.Facts{Company: f.Behind, TimedOut: true, Excused: true}, f.AgainAlone},
		{"batch: a lost race", f.Facts{Company: f.Unprotected, Error: f.LockTimeout}, f.AgainAlone},
		{"batch: an error of the first effect", f.Facts{Company: f.First}, f.Failed},
		{"batch: an error after another effect", f.Facts{Company: f.Behind}, f.AgainAlone},
		{"batch: a full disk somewhere", f.Facts{Company: f.First, Error: f.Refused}, f.AgainAlone},
		{"batch: a lost connection", f.Facts{Company: f.First, Tx: f.Lost}, f.AgainAlone},
	} {
		assert.Equal(t, c.want, f.Judge(c.facts), c.situation)
	}
}

func TestAnExplainedErrorCarriesItsVerdict(t *testing.T) {
	plain, conflict, network := errors.New("refused"), &pq.Error{Code: "40001"}, &net.OpError{Op: "dial", Err: errors.New("refused")}
	type meaning struct{ infrastructure, doubtful, permanent bool }
	for _, c := range []struct {
		verdict f.Verdict
		err     error
		want    meaning
	}{
		{f.Failed, network, meaning{}},
		{f.OutOfTime, network, meaning{}},
		{f.RowsOpen, network, meaning{}},
		{f.SelfCommit, conflict, meaning{permanent: true}},
		{f.SelfRollback, nil, meaning{permanent: true}},
		{f.LockWait, &pq.Error{Code: "57014"}, meaning{infrastructure: true}},
		{f.NoTime, plain, meaning{infrastructure: true}},
		{f.ConnectionLost, plain, meaning{infrastructure: true}},
		{f.Unknown, plain, meaning{infrastructure: true}},
		{f.Doubt, conflict, meaning{infrastructure: true, doubtful: true}},
	} {
		err := c.verdict.Explain(c.err)
		assert.Equal(t, c.want, meaning{f.IsInfrastructure(err), f.Doubtful(err), event.IsPermanent(err)}, "%v", err)
	}
}
