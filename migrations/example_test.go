package migrations_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"strings"

	"github.com/millrace-go/millrace/migrations"
)

// For a tool of one's own: the whole schema as a script.
func ExampleSQL() {
	script, err := migrations.SQL(migrations.Config{Schema: "acme", Shards: 16})
	fmt.Println(err)
	fmt.Println(strings.Contains(script, `create table "acme".outbox (`))
	// Output:
	// <nil>
	// true
}

// Up creates the tables, and Status lists the migrations.
func ExampleUp() {
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer db.Close()
	ctx := context.Background()
	config := migrations.Config{Schema: "shop_events", Shards: 1}
	err = migrations.Up(ctx, db, config)
	if err != nil {
		panic(err)
	}
	list, err := migrations.Status(ctx, db, config)
	if err != nil {
		panic(err)
	}
	fmt.Println(list[0].Name, list[0].Applied)
	// Output:
	// 00001_outbox.sql true
}

func ExampleGrants() {
	script, err := migrations.Grants(migrations.Config{}, migrations.Roles{migrations.Writer: {"shop"}})
	if err != nil {
		panic(err)
	}
	for line := range strings.Lines(script) {
		if strings.HasPrefix(line, "grant usage") {
			fmt.Print(line)
		}
	}
	// Output: grant usage on schema "millrace" to "shop";
}
