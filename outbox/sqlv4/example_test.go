package sqlv4_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/outbox/sqlv4"
)

func ExampleSchemaAdapter() {
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer db.Close()

	err = outbox.JoinTx(context.Background(), db, func(_ context.Context, tx *sql.Tx) error {
		publisher, err := wsql.NewPublisher(wsql.TxFromStdSQL(tx), wsql.PublisherConfig{SchemaAdapter: sqlv4.SchemaAdapter{}}, nil)
		if err != nil {
			return err
		}
		return publisher.Publish("orders", message.NewMessage("4711-paid", []byte(`{}`)))
	})
	var id string
	_ = db.QueryRow("select event_id from millrace.outbox").Scan(&id)
	fmt.Println(id, err)
	// Output: 4711-paid <nil>
}

func ExampleSchemaAdapter_SelectQuery() {
	_, err := sqlv4.SchemaAdapter{}.SelectQuery(wsql.SelectQueryParams{})
	fmt.Println(err)
	// Output: sqlv4: a subscriber of watermill-sql cannot read the outbox, use Millrace's forwarder.NewForwarder: unsupported operation
}
