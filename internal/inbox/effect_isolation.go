package inbox

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// Isolation is the isolation level of a handler's transaction. The zero value is the database's default.
//
// Above read committed, a handler runs again after a serialization failure, which counts as no attempt.
type Isolation string

// The levels of a handler's transaction.
const (
	ReadCommitted   Isolation = "read committed"
	RepeatableRead  Isolation = "repeatable read"
	Serializable    Isolation = "serializable"
	DatabaseDefault Isolation = "default" // the session's default_transaction_isolation, even if the pipeline's Config names a level
)

var levels = map[Isolation]*sql.TxOptions{
	ReadCommitted:   {Isolation: sql.LevelReadCommitted},
	RepeatableRead:  {Isolation: sql.LevelRepeatableRead},
	Serializable:    {Isolation: sql.LevelSerializable},
	DatabaseDefault: {Isolation: sql.LevelDefault},
}

func (i Isolation) validate() error {
	if levels[i] == nil {
		return fmt.Errorf("Isolation: %q is unknown: use inbox.ReadCommitted, RepeatableRead, Serializable or DatabaseDefault", i)
	}
	return nil
}

func (i Isolation) options() *sql.TxOptions { return levels[i] }

// begin returns the statement that begins a transaction at this level.
func (i Isolation) begin() string {
	if i == DatabaseDefault {
		return "begin"
	}
	return "begin isolation level " + string(i)
}

// MaxRepeats is how often a transaction is repeated after a conflict with another one. The pauses add up to half a second on
// average.
const MaxRepeats = 10

// shouldRepeat reports whether Once runs a transaction again that has ended with err. repeated counts the earlier repeats.
//
// At read committed, it never does. There, only a handler's own statement can raise a serialization failure, and repeating it at
// once would not help.
func (i Isolation) shouldRepeat(err error, repeated int) bool {
	if err == nil || i == ReadCommitted || repeated >= MaxRepeats {
		return false
	}
	// The second test excludes a failure that counts as an attempt, such as one that the handler has marked as permanent.
	return postgres.State(err) == postgres.SerializationFailure && IsInfrastructure(err)
}

// PauseBeforeRepeat waits for a random time, so that conflicting transactions do not meet again. The longest wait is 1 ms before
// the first repeat, and doubles with each further one. PauseBeforeRepeat returns false if ctx ends first.
func PauseBeforeRepeat(ctx context.Context, repeated int) bool {
	longest := backoff.Doubled(repeated, time.Millisecond, time.Second)
	return backoff.Sleep(ctx, rand.N(longest)) == nil
}
