package inbox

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

// newPrepared needs a statement that casts each parameter to its type.
func newPrepared(statement string) prepared {
	sum := sha256.Sum256([]byte(statement))
	name := "millrace_" + hex.EncodeToString(sum[:16])
	return prepared{prepare: "prepare " + name + " as " + statement + ";", execute: "execute " + name}
}

// begin executes the statement, in a transaction at level that has written nothing. If the session lacks the
// statement, begin restarts the transaction and prepares it. The driver does not notice the restart. ROLLBACK AND CHAIN would not
// work here, because it would use the session's default isolation.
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
		if errors.As(err, new(*pq.Error)) { // lib/pq asks for READ WRITE; other drivers use the session's default
			begin += " read write"
		}
		result, err = tx.ExecContext(ctx, "rollback; "+begin+";"+p.prepare+execute)
	}
	return result, err
}

// literal quotes numbers and bytes too. The server reads a quoted constant directly as the parameter's type, but has to plan and run
// a cast or a call of decode. An escape string (E'...') means the same whatever standard_conforming_strings is ("Lexical Structure"
// in the manual).
func literal(arg any) (string, error) {
	switch v := arg.(type) {
	case nil:
		return "null", nil
	case string:
		if !postgres.IsText(v) {
			return "", fmt.Errorf("%q is not valid UTF-8 without NUL", v)
		}
		if strings.ContainsFunc(v, beyondASCII) { // where client_encoding is GBK, say, a backslash may be half of a character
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
