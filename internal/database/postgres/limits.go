package postgres

import (
	"math"
	"strconv"
	"time"
)

// SettleTimeout bounds a write that records finished work. Such a write continues after its caller's context has ended.
const SettleTimeout = 10 * time.Second

// HandlerConnections returns how many connections of a pool the transactions of handlers may use. Two stay free, or one in a pool
// of two or three.
func HandlerConnections(pool int) int { return pool - min(2, pool/2) }

// IdleSetting limits how long a transaction may run no statement.
const IdleSetting = "idle_in_transaction_session_timeout"

// Milliseconds returns a time limit as the value of a setting. The least is 1, because 0 turns a limit off. The most is
// what PostgreSQL accepts, which is almost 25 days.
func Milliseconds(d time.Duration) string {
	return strconv.FormatInt(min(max(d.Milliseconds(), 1), math.MaxInt32), 10) + "ms"
}
