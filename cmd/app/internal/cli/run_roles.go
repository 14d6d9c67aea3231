package cli

import (
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/carrier"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/kafka"
)

// roleCarrier is roleRelay, except that it also starts while Debezium is the carrier.
const roleCarrier = "carrier"

// checkRoles refuses unknown, missing and repeated roles.
func checkRoles(roles []string) error {
	known := []string{roleRelay, roleReplay, roleReconcile, roleRetention, roleConsole, roleCarrier}
	for n, role := range roles {
		if !slices.Contains(known, role) || slices.Contains(roles[:n], role) {
			return command.Usage(fmt.Errorf("--roles %v: the roles are %s, each once", roles, strings.Join(known, ", ")))
		}
	}
	if len(roles) == 0 {
		return command.Usage(fmt.Errorf("--roles is empty: the roles are %s", strings.Join(known, ", ")))
	}
	return nil
}

// followCarrier replaces roleCarrier by roleRelay, and reports whether it was there.
func followCarrier(roles []string) (_ []string, standBy bool, _ error) {
	n := slices.Index(roles, roleCarrier)
	if n < 0 {
		return roles, false, nil
	}
	if slices.Contains(roles, roleRelay) {
		return nil, false, command.Usage(errors.New("--roles has relay and carrier: the role carrier includes the relay"))
	}
	return slices.Replace(slices.Clone(roles), n, n+1, roleRelay), true, nil
}

// newReceipts returns the work that takes the relay's place while Debezium is the carrier.
func newReceipts(
	db *sql.DB, c config.Config, brokers kafka.Connection, relay *forwarder.Forwarder, logger watermill.LoggerAdapter,
) (*carrier.Receipts, error) {
	return carrier.NewReceipts(db, carrier.ReceiptsConfig{
		Schema: c.Schema, Kafka: brokers, Name: c.Relay.Name, Lease: c.Relay.Lease, RelayStats: relay.Stats,
	}, logger)
}
