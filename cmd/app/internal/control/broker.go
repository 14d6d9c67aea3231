package control

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/admin/switchover"
	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/internal/format/usertext"
)

func (c Commands) newBroker() *cobra.Command {
	return command.Group("broker", "Show the broker, or switch from PostgreSQL to Kafka", c.newBrokerStatus(), c.newBrokerSwitch())
}

func (c Commands) newBrokerStatus() *cobra.Command {
	cmd := &cobra.Command{Use: "status", Short: "Show whether PostgreSQL is the broker, and how far its consumers have read", Args: command.NoArgs}
	return c.onDatabase(cmd, func(ctx context.Context, db *sql.DB, schema string, _ []string) error {
		status, err := switchover.ReadBrokerStatus(ctx, db, schema)
		if err != nil {
			return err
		}
		undecided, err := eventlog.Undecided(ctx, db, schema)
		if err != nil {
			return err
		}
		return c.Document(status, func(t table.Writer) { showBroker(t, status, undecided) })
	})
}

func showBroker(t table.Writer, s switchover.BrokerStatus, undecided bool) {
	switch {
	case s.Broker == switchover.BrokerPostgres:
		t.AppendRow(table.Row{"broker", s.Broker})
	case s.SwitchedAt != nil:
		t.AppendRow(table.Row{"broker", "kafka, switched from PostgreSQL at " + s.SwitchedAt.Format(time.RFC3339)})
	case undecided:
		t.AppendRow(table.Row{"broker", "none yet: the first start of your program stores it"})
	default:
		t.AppendRow(table.Row{"broker", "Kafka, or another broker outside PostgreSQL"})
	}
	showLogConsumers(t, s.Consumers)
}

func showLogConsumers(t table.Writer, consumers []switchover.LogConsumer) {
	for _, c := range consumers {
		state := "read by " + c.Reader
		if c.Reader == "" {
			state = "not running"
		}
		if c.Paused {
			state += ", paused"
		}
		if c.Forgotten {
			state += ", forgotten"
		}
		t.AppendRow(table.Row{"consumer", fmt.Sprintf("%s in %s: %s unread, %s", c.Consumer, c.Topic, prose.Number(c.Unread), state)})
	}
}

func (c Commands) newBrokerSwitch() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "switch kafka",
		Short: "Switch from PostgreSQL to Kafka, for good",
		Long: `Stops the relays, waits until the consumers have read every event that was sent, and closes the log in PostgreSQL.
Writers continue. No event is lost or takes effect twice, and each key keeps its order. There is no way back.

Create the topics first: --dry-run names those that are missing, and the consumers that are paused, stopped or too far behind.
Afterwards deploy every program with Kafka's brokers at once. Events wait until then, and an old replica cannot restart.

The database role must own the tables.

Exit code 6: an obstacle, or nothing to do.`,
		Example: `  millrace broker switch kafka --kafka-brokers kafka:9092 --dry-run
  millrace broker switch kafka --kafka-brokers kafka:9092 --reason "other services need the events"`,
		Args:      command.ExactArgs(1),
		ValidArgs: []string{"kafka"},
	}
	change := c.defineChange(cmd)
	var wanted switchover.KafkaSwitchConfig
	cmd.Flags().DurationVar(&wanted.Timeout, "timeout", 30*time.Second, "how long to wait for the consumers")
	cmd.RunE = c.Run(func(cmd *cobra.Command, args []string) error {
		if err := checkBrokerSwitch(args[0], wanted.Timeout); err != nil {
			return command.Usage(err)
		}
		c.Resume = `Look at "millrace broker status", and run the command again.`
		if err := c.InsistOnKafka(cmd); err != nil {
			return err
		}
		need := command.Need{Postgres: true, Tables: true, Kafka: true, AsSet: true}
		return c.WithDatabase(cmd, need, func(ctx context.Context, db *sql.DB, settings config.Config, _ *command.Services) (err error) {
			wanted.Schema, wanted.DryRun = settings.Schema, change.DryRun
			if wanted.Kafka, err = command.CheckedConnection(ctx, settings.Kafka); err != nil {
				return err
			}
			if !wanted.DryRun {
				if err := c.Confirm(ctx, "There is no way back from Kafka. Switch?"); err != nil {
					return err
				}
			}
			return c.reportBrokerSwitch(switchover.SwitchToKafka(ctx, db, wanted, *change.by))
		})
	})
	command.OutputFlags(cmd)
	command.DatabaseFlags(cmd)
	command.KafkaFlags(cmd, "embedded")
	cmd.Flag("broker").Hidden = true
	command.StateFlags(cmd)
	return cmd
}

func checkBrokerSwitch(to string, timeout time.Duration) error {
	switch word := usertext.Word(to); {
	case word == switchover.BrokerPostgres:
		return errors.New("there is no switch to postgres, because consumers would lose the events that only Kafka has. " +
			"A database that has never sent an event needs no switch: start your program with PostgreSQL as its broker")
	case word != "kafka":
		return fmt.Errorf("there is no switch to %q: use kafka", to)
	case timeout <= 0:
		return fmt.Errorf("--timeout %s must be more than 0", timeout)
	}
	return nil
}

func (c Commands) reportBrokerSwitch(s switchover.KafkaSwitched, err error) error {
	outcome := "switched from PostgreSQL to Kafka"
	switch {
	case errors.Is(err, switchover.ErrBrokerStays):
		outcome = "stays PostgreSQL"
	case err != nil:
		return err
	case !s.Changed:
		outcome, err = "not PostgreSQL", fmt.Errorf("%w: nothing was changed, because PostgreSQL is not the broker", command.ErrConflict)
	case s.DryRun:
		outcome = "would be " + outcome
	}
	return errors.Join(err, c.Document(s, func(t table.Writer) {
		t.AppendRow(table.Row{"broker", outcome})
		if len(s.Topics) > 0 {
			t.AppendRows([]table.Row{{"unsent events", s.Unsent}, {"topics", strings.Join(s.Topics, ", ")}})
		}
		if len(s.DeadLetterTopics) > 0 {
			t.AppendRow(table.Row{"dead-letter topics", strings.Join(s.DeadLetterTopics, ", ")})
		}
		showLogConsumers(t, s.Consumers)
		for _, step := range s.Remains {
			t.AppendRow(table.Row{"next", step})
		}
	}))
}
