// Package adopt has the command that moves a running system from Watermill's SQL tables and Kafka consumers to Millrace.
//
// A table is handed over in one transaction: its pending rows move to the outbox, and a trigger sends later inserts there too.
// A consumer is handed over by marking in the inbox every record below its group's offsets. Both steps can be repeated and
// taken back. The guide is docs/guides/adopt.md.
//
// A plain table has the messages of one topic, which subscribers read directly. A forwarder's table has envelopes for any topic.
package adopt

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

// New returns the command adopt.
func New(a *command.App) *cobra.Command {
	return command.Group("adopt", "Move from Watermill's SQL tables and consumers",
		newStep(a, "plan", "Show what an import would do", `Without flags, examines every table of watermill-sql in the database. It counts
the pending rows, and on Kafka checks that no key would move.
With --consumer, counts the handled records and poison messages of a consumer.
Only --consumer needs Kafka: a table can move with any broker.
It changes nothing. The exit code is 3 if a problem prevents the import.`, (*job).planDatabase, (*job).planPlainTables, (*job).planConsumer),
		newStep(a, "import", "Hand a table or a consumer over to Millrace", `With --table, moves the pending rows to the outbox, and adds a trigger that sends
later inserts there too. Old writers and the old forwarder may continue to run.
Start a relay first. Deploy code that writes to the outbox afterwards.

With --plain-tables, does that for tables that subscribers read without a
forwarder. Name their topics with --only, because other services may have tables
here too. Without --only, it lists the tables, prints the command, and exits with 3.
It names each table that it skips. The exit code is 4 if it stops halfway, or if a
skipped table may be plain. It changes nothing, and exits with 3, while a subscriber
still reads a named table.
--key applies to all tables, and fixed:{topic} stands for each table's own topic.

With --consumer, marks the records that its group has handled in the inbox, and
stores its poison messages as dead letters. Run it after the old consumer stops.`, (*job).importTable, (*job).importPlainTables, (*job).importConsumer),
		newStep(a, "verify", "Check that an import is complete", `Checks that a table has its trigger and no pending row, and that a relay runs.
With --consumer, checks that the inbox has every handled record and poison message.
It changes nothing. The exit code is 3 if it finds a problem.`, (*job).verifyTables, (*job).verifyPlainTables, (*job).verifyConsumer),
		newStep(a, "rollback", "Hand a table or a consumer back", `With --table, removes the trigger and moves unsent events to the old table.
First stop the relays and all code that writes to the outbox directly.
On PostgreSQL alone, it refuses until the consumers have finished all sent events.

With --plain-tables, does that for each table that was imported as a plain one,
or only for the topics of --only.

With --consumer, checks that the old consumer can continue without repeating or
skipping an event, and deletes the inbox rows of the import. Stop the consumer first.`, (*job).rollBackTable, (*job).rollBackPlainTables, (*job).rollBackConsumer),
	)
}

type flags struct {
	table                    string
	plainTables              bool
	include, only            []string
	rules                    rules
	topics, poisonTopics     []string
	consumer, group, handler string
	lockTimeout, wait        time.Duration
	actor, reason            string
	confirmation             command.Confirmation
}

type step func(*job, context.Context) error

func newStep(a *command.App, name, short, long string, ofTable, ofPlainTables, ofConsumer step) *cobra.Command {
	var f flags
	changes := name == "import" || name == "rollback"
	cmd := &cobra.Command{
		Use: name, Short: short, Long: long, Args: command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) error {
			a.Resume = "Run the same again: nothing is moved twice."
			if err := f.check(cmd, changes); err != nil {
				return command.Usage(err)
			}
			if f.consumer != "" {
				return run(a, cmd, f, ofConsumer)
			}
			if f.plainTables {
				return run(a, cmd, f, ofPlainTables)
			}
			return run(a, cmd, f, ofTable)
		}),
	}
	set := cmd.Flags()
	set.StringVar(&f.table, "table", "", "messages table of watermill-sql, as NAME or SCHEMA.NAME")
	set.BoolVar(&f.plainTables, "plain-tables", false, "the tables that subscribers read without a forwarder")
	set.StringSliceVar(&f.only, "only", nil, "with --plain-tables, the topics of your own tables (an import needs them)")
	set.StringSliceVar(&f.topics, "topic", nil, "the consumer's topic, or the topics of the table's events")
	set.StringVar(&f.consumer, "consumer", "", "name of the consumer in Millrace")
	set.StringVar(&f.group, "group", "", "Kafka group of the old consumer (default: as imported, or the consumer's name)")
	if name != "rollback" {
		set.StringSliceVar(&f.poisonTopics, "poison-topic", nil, "Kafka topic of the old consumer's PoisonQueue")
		set.StringVar(&f.handler, "handler", "", "name of the old handler in its router (default: the consumer's name)")
	}
	if name == "plan" || name == "import" {
		set.StringSliceVar(&f.include, "include", nil, "with --plain-tables, topics that your handlers read although their tables do not show it")
		set.StringVar(&f.rules.Offsets, "offsets-table", "", "offsets table, if it does not have Watermill's default name")
		set.StringVar(&f.rules.PlainTopic, "plain-topic", "", "the rows are messages for this topic, not envelopes of the forwarder")
		set.StringSliceVar(&f.rules.Keys, "key", nil, "source of the record key: a metadata key, payload:FIELD or fixed:TEXT; the first one present counts")
		set.BoolVar(&f.rules.AllowKeyChange, "allow-key-change", false, "continue although keys or their partitions may change")
	}
	if changes {
		f.confirmation.Define(cmd, "pending rows")
		set.DurationVar(&f.lockTimeout, "lock-timeout", 2*time.Second, "how long one attempt to lock the table may block its writers")
		set.DurationVar(&f.wait, "wait", time.Minute, "how long to repeat attempts to lock the table")
		set.StringVar(&f.reason, "reason", "move from Watermill", "reason to record in the audit")
		set.StringVar(&f.actor, "actor", "", "name to record in the audit (default: your user name)")
	}
	command.OutputFlags(cmd)
	command.DatabaseFlags(cmd)
	command.KafkaFlags(cmd, "embedded")
	command.StateFlags(cmd)
	return cmd
}

// check completes the flags and reports every mistake in them.
func (f *flags) check(cmd *cobra.Command, changes bool) error {
	var errs []error
	for _, list := range [][]string{f.topics, f.poisonTopics, f.include, f.only, f.rules.Keys} {
		for i := range list {
			list[i] = strings.TrimSpace(list[i])
		}
	}
	f.topics, f.poisonTopics = union(f.topics), union(f.poisonTopics)
	for _, topic := range slices.Concat(f.topics, f.poisonTopics, f.include, f.only, f.rules.topics()) {
		errs = append(errs, naming.ValidateTopic(topic))
	}
	foreign, remedy := []string{"group", "handler", "poison-topic"}, "needs --consumer"
	if f.consumer != "" {
		foreign = []string{"table", "plain-tables", "offsets-table", "plain-topic", "key", "allow-key-change", "lock-timeout", "wait"}
		remedy = "does not go with --consumer: adopt a table and a consumer in separate commands"
		errs = append(errs, roster.ValidateConsumer(f.consumer))
		if len(f.topics) != 1 {
			errs = append(errs, errors.New("--consumer needs exactly one --topic"))
		}
	} else if f.plainTables {
		foreign = append(foreign, "table", "offsets-table", "plain-topic", "topic")
		remedy = "does not go with --plain-tables, which finds the tables and their topics itself"
	} else if f.table == "" && (changes || f.rules.Offsets != "" || f.rules.PlainTopic != "") {
		errs = append(errs, errors.New(`add --table, --plain-tables or --consumer: "millrace adopt plan" lists the tables`))
	}
	if len(f.include) > 0 && !f.plainTables {
		errs = append(errs, errors.New("--include needs --plain-tables"))
	}
	if cmd.Flags().Changed("only") {
		errs = append(errs, f.checkOnly())
	}
	for _, name := range foreign {
		if cmd.Flags().Changed(name) {
			errs = append(errs, fmt.Errorf("--%s %s", name, remedy))
		}
	}
	if onlyLists := cmd.Name() == "import" && f.plainTables && len(f.only) == 0; !changes || onlyLists {
		return errors.Join(errs...)
	}
	if f.lockTimeout <= 0 || f.lockTimeout > time.Hour || f.wait < 0 {
		errs = append(errs, errors.New("--lock-timeout must be between 1ms and 1h, and --wait must not be negative"))
	}
	if f.actor == "" {
		f.actor = command.Actor()
	}
	return errors.Join(append(errs, f.confirmation.Check(cmd, false, "changes rows"))...)
}

func (f *flags) checkOnly() error {
	if !f.plainTables {
		return errors.New("--only needs --plain-tables")
	}
	if len(f.only) == 0 { // an unset variable of a script must not select every table
		return errors.New("--only is empty: name at least one topic")
	}
	for _, topic := range f.include {
		if !slices.Contains(f.only, topic) {
			return fmt.Errorf("--include %s: add that topic to --only too", topic)
		}
	}
	return nil
}

func run(a *command.App, cmd *cobra.Command, f flags, do step) error {
	// A table can be handed back while Kafka is down.
	need := command.Need{Postgres: true, Tables: true, Kafka: f.consumer != "" || cmd.Name() != "rollback", AnyBroker: f.consumer == ""}
	return a.WithDatabase(cmd, need, func(ctx context.Context, db *sql.DB, c config.Config, _ *command.Services) (err error) {
		j := &job{flags: f, app: a, db: db, config: c, report: newReport(f.confirmation.DryRun)}
		if need.Kafka && j.onKafka() {
			if j.connection, err = command.CheckedConnection(ctx, c.Kafka); err != nil {
				return err
			}
			client, err := broker.NewClient(j.connection)
			if err != nil {
				return err
			}
			defer client.Close()
			j.admin = ask.Kafka(client)
		}
		r, err := postgres.Attend(ctx, func(ctx context.Context) (*report, error) {
			if err := j.countShards(ctx); err != nil {
				return nil, err
			}
			if cmd.Name() == "plan" {
				j.noteShards()
			}
			return j.report, do(j, ctx)
		}, db)
		if postgres.State(err) == postgres.InsufficientPrivilege {
			return fmt.Errorf("adopt needs a role that owns the old tables and Millrace's schema: %s", postgres.Message(err))
		}
		if err != nil {
			return err
		}
		return r.print(a)
	})
}

// alone reports whether PostgreSQL is the broker.
func (j *job) alone() bool { return j.config.Broker == config.PostgresBroker }

// onKafka reports whether the command can ask the broker.
func (j *job) onKafka() bool { return !j.alone() && j.config.Broker != config.OtherBroker }

// union returns the sorted names of all lists, each once.
func union(lists ...[]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}
