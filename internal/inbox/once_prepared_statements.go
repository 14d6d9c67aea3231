package inbox

// Every new event runs the same INSERT, so planning it each time would be wasted work. This file lets each database session keep
// the plan, also on pools whose driver keeps no prepared statements.

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// prepared is a statement that each database session keeps parsed and planned. Its name is a hash of its text, so clients that
// share a session through a pooler agree on it.
//
// PREPARE and EXECUTE are sent as plain SQL with literal values. Preparation and execution then need one round trip,
// with every driver and pooler.
type prepared struct{ prepare, execute string }

// newPrepared returns the commands for a statement. The statement must cast each parameter, as in $1::text, because the PREPARE
// lists no types.
func newPrepared(statement string) prepared {
	sum := sha256.Sum256([]byte(statement))
	name := "millrace_" + hex.EncodeToString(sum[:16])
	return prepared{prepare: "prepare " + name + " as " + statement + ";", execute: "execute " + name}
}

// begin executes the statement as the first one of tx, whose isolation is level.
//
// If the session has not prepared the statement yet, EXECUTE fails and aborts the transaction. begin then sends ROLLBACK, BEGIN,
// PREPARE and EXECUTE as one text. Nothing is lost, because the transaction has written nothing, and the driver does not notice the
// restart. ROLLBACK AND CHAIN would not work here, because it would use the session's default isolation.
func (p prepared) begin(ctx context.Context, tx *sql.Tx, level Isolation, args ...any) (sql.Result, error) {
	literals := make([]string, len(args))
	for n, arg := range args {
		var err error
		if literals[n], err = literal(arg); err != nil {
			return nil, fmt.Errorf("$%d: %w", n+1, err)
		}
	}
	execute := p.execute + "(" + strings.Join(literals, ", ") + ")" //nolint:gosec // literal has quoted each argument
	result, err := tx.ExecContext(ctx, execute)
	if postgres.State(err) == postgres.UndefinedStatement {
		begin := level.begin()
		// Begin as the driver did: lib/pq asks for READ WRITE, and other drivers use the session's default.
		if errors.As(err, new(*pq.Error)) {
			begin += " read write"
		}
		result, err = tx.ExecContext(ctx, "rollback; "+begin+";"+p.prepare+execute)
	}
	return result, err
}

// literal returns arg as an SQL constant, for the argument list of EXECUTE.
//
// Even numbers and bytes become quoted strings, such as '42'. The server reads a quoted constant directly as the parameter's type,
// but it would have to plan and run a cast or a call of decode. Bytes use an escape string (E'...'), which means the same whatever
// standard_conforming_strings is ("Lexical Structure" in PostgreSQL's manual).
func literal(arg any) (string, error) {
	switch v := arg.(type) {
	case nil:
		return "null", nil
	case string:
		if !postgres.IsText(v) {
			return "", fmt.Errorf("%q is not valid UTF-8 without NUL", v)
		}
		// Quoting is safe only for ASCII. In a client_encoding such as GBK, a backslash can be the second byte of a character.
		if strings.ContainsFunc(v, beyondASCII) {
			return "convert_from(decode('" + hex.EncodeToString([]byte(v)) + "', 'hex'), 'UTF8')", nil
		}
		return pq.QuoteLiteral(v), nil
	case int:
		return quotedNumber(int64(v)), nil
	case int32:
		return quotedNumber(int64(v)), nil
	case int64:
		return quotedNumber(v), nil
	case []byte:
		return `E'\\x` + string(hex.AppendEncode(make([]byte, 0, 2*sha256.Size), v)) + "'", nil
	case time.Time:
		return "'" + string(pq.FormatTimestamp(v)) + "'", nil
	}
	return "", fmt.Errorf("%T has no literal", arg)
}

func quotedNumber(n int64) string {
	return "'" + string(strconv.AppendInt(make([]byte, 0, 20), n, 10)) + "'"
}
