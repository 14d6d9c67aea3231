package outbox_test

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/millrace-go/millrace/outbox"
)

// An adapter for an ORM checks a handler's transaction before it runs the ORM's statements in it.
func ExampleCheckTx() {
	db, drop := exampleDatabase()
	defer drop()

	err := outbox.JoinTx(context.Background(), db, func(ctx context.Context, tx *sql.Tx) error {
		return outbox.CheckTx(ctx, db, tx)
	})
	fmt.Println("error:", err)
	// Output:
	// error: <nil>
}
