package control

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/carrier"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/admin/switchover"
	"github.com/millrace-go/millrace/internal/carriers/replication"
	"github.com/millrace-go/millrace/internal/format/usertext"
	"github.com/millrace-go/millrace/kafka"
)

func (c Commands) newCarrier() *cobra.Command {
	return command.Group("carrier", "Show or switch who takes events to Kafka: relays or Debezium", c.newCarrierStatus(), c.newCarrierSwitch())
}

func (c Commands) newCarrierStatus() *cobra.Command {
	cmd := &cobra.Command{Use: "status", Short: "Show the carrier, with Debezium's publication and slot", Args: command.NoArgs}
	return c.onDatabase(cmd, func(ctx context.Context, db *sql.DB, schema string, _ []string) error {
		status, err := carrier.ReadStatus(ctx, db, schema)
		if err != nil {
			return err
		}
		return c.Document(status, func(t table.Writer) { showCarrier(t, status) })
	})
}

func showCarrier(t table.Writer, s carrier.Status) {
	t.AppendRow(table.Row{"carrier", s.Carrier})
	if s.Since != nil {
		t.AppendRow(table.Row{"since", s.Since.Format(time.RFC3339)})
	}
	if s.Carrier == replication.Debezium {
		t.AppendRows([]table.Row{
			{"publication", s.Publication},
			{"slot", fmt.Sprintf("%s, %s, %d bytes behind", s.Slot, s.SlotState, s.SlotLagBytes)},
			{"receipts read by", cmp.Or(s.ReceiptsBy, "nobody")},
			{"lost events", s.Lost},
		})
	}
	for _, p := range s.Problems {
		t.AppendRow(table.Row{"problem", p.Detail})
	}
}

func (c Commands) newCarrierSwitch() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "switch debezium|relay",
		Short: "Give the outbox to Debezium, or back to the relays",
		Long: `Changes the carrier while writers and consumers work. Writers wait for a moment. No event is lost, and events that are on
their way arrive twice. "millrace run" and a pipeline follow the switch by themselves.

"debezium" makes the publication and the slot. It refuses while events are scheduled or parked, or something is paused.
Start the connector afterwards. If the connector has run before, first delete its offsets in Kafka Connect.
After a restore or a failover, or to repair a lost slot or publication, stop the connector and repeat these steps.

"relay" drops the slot. If the connector still reads the slot, stop the connector afterwards and repeat the command.

The database role must own the outbox, and have REPLICATION and CREATE on the database. The server needs wal_level=logical.

Exit code 6: an obstacle, or nothing to do.`,
		Args:      command.ExactArgs(1),
		ValidArgs: []string{replication.Debezium, replication.Relay},
	}
	change := c.defineChange(cmd)
	var wanted switchover.SwitchConfig
	cmd.Flags().StringVar(&wanted.Publication, "publication", "", "the connector's publication.name; default: the recorded one, or SCHEMA_outbox")
	cmd.Flags().StringVar(&wanted.Slot, "slot", "", "the connector's slot.name; default: the recorded one, or SCHEMA_outbox")
	cmd.Flags().DurationVar(&wanted.Timeout, "timeout", time.Minute, "how long to wait for open transactions")
	cmd.RunE = c.Run(func(cmd *cobra.Command, args []string) error {
		if wanted.To, wanted.DryRun = usertext.Word(args[0]), change.DryRun; wanted.To != replication.Debezium && wanted.To != replication.Relay {
			return command.Usage(fmt.Errorf("%q is no carrier: use debezium or relay", args[0]))
		}
		c.Resume = `Look at "millrace carrier status", and run the command again.`
		need := command.Need{Postgres: true, Tables: true, Kafka: wanted.To == replication.Debezium}
		return c.WithDatabase(cmd, need, func(ctx context.Context, db *sql.DB, settings config.Config, _ *command.Services) error {
			if err := completeSwitch(ctx, &wanted, settings); err != nil {
				return err
			}
			return c.reportSwitch(switchover.Switch(ctx, db, wanted, *change.by))
		})
	})
	command.OutputFlags(cmd)
	command.DatabaseFlags(cmd)
	command.KafkaFlags(cmd, "embedded")
	command.StateFlags(cmd)
	return cmd
}

// completeSwitch adds the settings to the flags.
func completeSwitch(ctx context.Context, wanted *switchover.SwitchConfig, settings config.Config) (err error) {
	wanted.Schema, wanted.Partitioner = settings.Schema, kafka.Partitioner(settings.Kafka.Partitioner)
	if wanted.To == replication.Relay {
		return command.Usage(wanted.Validate())
	}
	if wanted.Kafka, err = command.Connection(settings.Kafka); err != nil {
		return err
	}
	if err := wanted.Validate(); err != nil {
		return command.Usage(err)
	}
	return command.ReachBrokers(ctx, wanted.Kafka)
}

func (c Commands) reportSwitch(s switchover.Switched, err error) error {
	if err != nil && !errors.Is(err, switchover.ErrObstacles) && !s.Changed {
		return err
	}
	switch {
	case err != nil && s.Changed:
		err = fmt.Errorf("%w: %w", command.ErrPartly, err)
	case err == nil && !s.Changed:
		err = fmt.Errorf("%w: nothing was changed, because the carrier is %s already", command.ErrConflict, s.To)
	}
	return errors.Join(err, c.Document(s, func(t table.Writer) { showSwitch(t, s) }))
}

func showSwitch(t table.Writer, s switchover.Switched) {
	outcome := "switched from " + s.From + " to " + s.To
	switch {
	case !s.Changed:
		outcome = "stays " + s.From
	case s.From == s.To && s.To == replication.Debezium:
		outcome = "given its publication and slot again"
	case s.From == s.To:
		outcome = "rid of what Debezium had left"
	}
	if s.DryRun && s.Changed {
		outcome = "would be " + outcome
	}
	t.AppendRows([]table.Row{{"carrier", outcome}, {"unsent events", s.Unsent}})
	for _, step := range s.Remains {
		t.AppendRow(table.Row{"next", step})
	}
}
