package testkit

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

//go:embed sql/progress.sql
var progressSQL string

// progressTimeout bounds one look at a database, which the test may have frozen or locked.
const progressTimeout = 10 * time.Second

// databases has the name of the test that owns each DSN.
var databases sync.Map

// watch lets the waits of the test and its subtests see progress in a database.
func watch(t testing.TB, dsn string) {
	databases.Store(dsn, t.Name())
	t.Cleanup(func() { databases.Delete(dsn) })
}

// progress counts the receipts and finished inbox rows in the test's databases, and describes the events that lack them.
func progress(t testing.TB) (settled int, missing string) {
	for dsn, owner := range databases.Range {
		if !strings.HasPrefix(t.Name()+"/", fmt.Sprint(owner, "/")) {
			continue
		}
		count, text, err := progressOf(fmt.Sprint(dsn))
		if err != nil {
			text = "a database does not show its events: " + err.Error()
		}
		settled, missing = settled+count, missing+text+"\n"
	}
	return settled, missing
}

// progressOf has its own connection, because the test's pool may be exhausted.
func progressOf(dsn string) (settled int, missing string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), progressTimeout)
	defer cancel()
	conn, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return 0, "", err
	}
	err = conn.QueryRow(ctx, progressSQL).Scan(&settled, &missing)
	return settled, missing, errors.Join(err, conn.Close(ctx))
}
