package carrier_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"

	"github.com/millrace-go/millrace/carrier"
)

// Relays are the carrier until you switch.
func ExampleReadStatus() {
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer db.Close()
	status, err := carrier.ReadStatus(context.Background(), db, "")
	fmt.Println(status.Carrier, status.Slot, status.Problems, err)
	// Output:
	// relay millrace_outbox [] <nil>
}
