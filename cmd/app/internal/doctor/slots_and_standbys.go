package doctor

import (
	"context"
	"database/sql"
	"fmt"
	"strings"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// manyTransactions is the age at which a replica's horizon is too old.
const manyTransactions = 1_000_000

const (
	// slotsSQL reads by how many transactions each replication slot holds dead rows back.
	slotsSQL = `select slot_name, active, greatest(age(xmin), age(catalog_xmin)) from pg_replication_slots order by 3 desc nulls last limit 100`
	// standbysSQL reads the same for each connected standby. The age is null unless the standby has hot_standby_feedback and no slot.
	standbysSQL = `select coalesce(nullif(application_name, ''), 'pid ' || pid), true, age(backend_xmin) from pg_stat_replication order by 3 desc nulls last limit 100`
)

var slots = subject{
	names: []string{"horizon.slots"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		return e.replicas(ctx, "horizon.slots", slotsSQL, "replication slots",
			"restart their readers. Use pg_drop_replication_slot() only if a reader is gone for good, because a stopped connector or standby would lose its changes")
	},
}

var standbys = subject{
	names: []string{"horizon.standbys"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		return e.replicas(ctx, "horizon.standbys", standbysSQL, "standbys with feedback",
			"end the long queries there, or turn hot_standby_feedback off")
	},
}

// replicas checks how far replication holds the horizon back. The age is in transactions, and null if nothing is held back.
func (e *examination) replicas(ctx context.Context, name, statement, what, remedy string) ([]Check, error) {
	var bad []string
	holding := 0
	err := postgres.Each(ctx, e.DB, statement, nil, func(scan postgres.Scan) error {
		var who string
		var active bool
		var age sql.NullInt64
		if err := scan(&who, &active, &age); err != nil {
			return err
		}
		if !age.Valid {
			return nil
		}
		holding++
		if !active || age.Int64 > manyTransactions {
			state := "active"
			if !active {
				state = "inactive"
			}
			bad = append(bad, fmt.Sprintf("%s (%s, %d transactions behind)", who, state, age.Int64))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if len(bad) > 0 {
		return []Check{warning(name, "dead rows stay because of %s: %s", strings.Join(bad[:min(len(bad), maxHolders)], ", "), remedy)}, nil
	}
	return []Check{ok(name, "%s that hold the horizon back: %d", what, holding)}, nil
}
