// Command shards is a shop whose tenants are split between two databases, east and west, and a billing service that reads both.
// README.md in this folder explains it.
//
// Start it three times, as "shards east", "shards west" and "shards billing". Each reads its own DATABASE_URL, and KAFKA_BROKERS.
// East and west also read BILLING_DATABASE_URL. Migrate the three databases and create the topics orders.east and orders.west first,
// with their .dlq topics.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/pipeline"
)

// shards names the shop's databases.
var shards = []string{"east", "west"}

// homes says which database has a tenant. It is a list and no hash, so that a third database moves no tenant.
var homes = map[string]string{"acme": "east", "globex": "west", "initech": "east", "umbrella": "west"}

type order struct {
	Tenant string
	Number int
}

// placed declares the event of one database. Each database has its own topic, because its reconciliation must know every record there.
func placed(shard string) handlers.Event[order] {
	return handlers.Event[order]{
		Topic: "orders." + shard, Type: "order.placed",
		Aggregate: "tenant", AggregateID: func(o order) string { return o.Tenant },
	}
}

func main() {
	orders := flag.Int("orders", 100, "how many orders each tenant places")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, flag.Arg(0), *orders); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, name string, orders int) error {
	brokers := os.Getenv("KAFKA_BROKERS")
	if brokers == "" {
		return errors.New("set KAFKA_BROKERS to host:port,host:port")
	}
	config := pipeline.Config{Brokers: strings.Split(brokers, ","), CloseTimeout: 5 * time.Second}
	// These times are short, so that you need not wait after you have killed a process.
	config.Forwarder.Outbox.Lease = 2 * time.Second
	config.Subscriber.SessionTimeout = 6 * time.Second
	config.Upkeep.Ledger.Lease = 5 * time.Second
	switch {
	case name == "billing":
		return runBilling(ctx, config)
	case slices.Contains(shards, name):
		return runShop(ctx, config, name, orders)
	}
	return fmt.Errorf("%q is no service: use east, west or billing", name)
}
