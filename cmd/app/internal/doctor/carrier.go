package doctor

import (
	"cmp"
	"context"
	"slices"

	"github.com/millrace-go/millrace/carrier"
	"github.com/millrace-go/millrace/internal/postgres"
)

// debezium has checks only while Debezium is the carrier, or has left something behind.
var debezium = subject{
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		s, err := carrier.ReadStatus(ctx, e.DB, e.config.Schema)
		switch state := postgres.State(err); {
		case state == postgres.UndefinedTable, state == postgres.UndefinedSchema: // schema.version reports it
			return nil, nil
		case err != nil:
			return []Check{skipped("carrier.publication", "%s", e.reason(ctx, err))}, nil
		}
		var found []Check
		if e.debezium = s.Carrier == carrier.Debezium; e.debezium {
			found = []Check{
				ok("carrier.wal_level", "logical"),
				ok("carrier.publication", "%s has the outbox's inserts", s.Publication),
				ok("carrier.slot", "a connector reads %s, and is %d bytes behind", s.Slot, s.SlotLagBytes),
				ok("carrier.receipts", "%s reads them from the topics", cmp.Or(s.ReceiptsBy, "nobody")),
				ok("carrier.events", "none is lost"),
			}
		}
		for _, p := range s.Problems {
			check := failed("carrier."+p.Part, "%s", p.Detail)
			if !e.debezium && p.Part == "slot" {
				check.Status = Warning
			}
			if n := slices.IndexFunc(found, func(c Check) bool { return c.Name == check.Name && c.Status == OK }); n >= 0 {
				found[n] = check
			} else {
				found = append(found, check)
			}
		}
		return found, nil
	},
}
