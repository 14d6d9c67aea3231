package trials

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/cmd/app/internal/input"
	"github.com/millrace-go/millrace/cmd/app/internal/trials/demo"
	"github.com/millrace-go/millrace/cmd/app/internal/web"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/examples/orders"
	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/migrations"
)

const (
	// demoPartitions is how many partitions the demo's topics have.
	demoPartitions = 6

	// demoPrefix keeps the demo's topics and consumer groups apart from everything else on a cluster that was given.
	demoPrefix = "millrace-demo."
)

type demoFlags struct {
	orders  int
	from    string
	relays  int
	chaos   bool
	keep    bool
	leave   bool
	console bool

	namedDir bool // --state-dir was on the command line
}

func newDemo(a *app) *cobra.Command {
	var f demoFlags
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run an example shop with faults, and check the result",
		Long: `Runs an order service, relay processes and handlers. Some transactions roll back. With --chaos, a relay is killed,
records arrive twice, handlers fail, and one event becomes a dead letter. The demo then compares the topics and the
effects with its own journal.

With --console, the shop keeps selling until you press Ctrl-C, and you watch it in the console. A few dead letters wait
there for your repair. Nothing is compared.

Without addresses, the demo starts PostgreSQL and Kafka in --state-dir. Add --keep to try other commands on its data,
and --leave-dead to try the dlq commands. The demo's consumers stop when it ends.

In a --state-dir or on servers that you name, the demo replaces the data of an earlier demo. On a terminal, it asks
first. It never replaces data in the default directory, or in a directory that another command is using.`,
		Example: `  millrace demo
  millrace demo --console
  millrace demo --broker postgres
  millrace demo --from examples/orders/operations.jsonl --keep --state-dir /tmp/shop
  millrace demo --keep --leave-dead --state-dir /tmp/shop
  millrace dlq list --state-dir /tmp/shop`,
		Args: command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) error { return a.demo(cmd, f) }),
	}
	cmd.Flags().IntVar(&f.orders, "orders", 1000, "number of orders")
	cmd.Flags().StringVar(&f.from, "from", "", "file of operations, one JSON object a line, instead of --orders")
	cmd.Flags().IntVar(&f.relays, "relays", 2, "number of relay processes")
	cmd.Flags().BoolVar(&f.chaos, "chaos", true, "inject faults")
	cmd.Flags().BoolVar(&f.keep, "keep", false, "keep the tables and topics for other commands")
	cmd.Flags().BoolVar(&f.leave, "leave-dead", false, "with --keep: leave the dead letter unrepaired")
	cmd.Flags().BoolVar(&f.console, "console", false, "keep the shop running, and serve the console")
	cmd.Flags().String("console-listen", "", "address of the console (MILLRACE_CONSOLE_LISTEN), default 127.0.0.1:8480")
	command.OutputFlags(cmd)
	command.SettingsFlags(cmd)
	command.LogFlags(cmd)
	cmd.Flags().String("database-url", "", "PostgreSQL to use (MILLRACE_DATABASE_URL); its schema millrace_demo is replaced")
	command.KafkaFlags(cmd, "embedded")
	command.OwnStateFlags(cmd)
	return cmd
}

func (a *app) demo(cmd *cobra.Command, f demoFlags) error {
	a.Resume = "Run the demo again. It starts from the beginning."
	operations, err := f.operations(cmd.Context(), a.Stdin)
	if err != nil {
		return err
	}
	n := command.Need{Postgres: true, Kafka: true, Start: true, AsSet: true}
	if cmd.Flags().Changed("console-listen") && !f.console {
		return command.Usage(errors.New("--console-listen needs --console"))
	}
	f.namedDir = cmd.Flags().Changed("state-dir")
	run := func(ctx context.Context, db *sql.DB, c config.Config, s *command.Services) error {
		if s.Shared {
			return fmt.Errorf("%w: another command is running in %s. Stop it, or choose another --state-dir", errOccupied, a.StateDir)
		}
		return a.demoOn(ctx, db, c, s, f, operations)
	}
	err = a.WithDatabase(cmd, n, run)
	if f.namedDir || !errors.Is(err, errOccupied) && !errors.Is(err, service.ErrInUse) {
		return err
	}
	// Nobody has asked to replace the default directory, so the demo uses a fresh one next to it.
	fresh := a.StateDir + "-" + strings.ToLower(rand.Text()[:8])
	a.Say("%s is in use or has kept data, so this demo uses %s.", a.StateDir, fresh)
	a.StateDir = fresh
	err = a.WithDatabase(cmd, n, run)
	if f.keep || len(command.Besides(err)) > 0 { // an interrupt is the ordinary end of --console
		return err
	}
	return errors.Join(err, os.RemoveAll(fresh))
}

// errOccupied means that the state directory has data that the demo must not replace.
var errOccupied = fmt.Errorf("%w", command.ErrConflict)

func (a *app) demoOn(
	ctx context.Context, db *sql.DB, c config.Config, s *command.Services, f demoFlags, operations []orders.Operation,
) (err error) {
	started := time.Now()
	alone := c.Broker == config.PostgresBroker
	var brokers kafka.Connection
	if !alone {
		if brokers, err = command.CheckedConnection(ctx, c.Kafka); err != nil {
			return err
		}
	}
	release, err := lockDemo(ctx, db)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, release()) }()

	// In the state directory, the demo uses the default names so that other commands find its data. Elsewhere it uses its own names.
	stage := demoStage{
		db: db, brokers: brokers, alone: alone, schema: orders.Schema,
		topics:    demo.Topics{Orders: demoPrefix + "orders", Notifications: demoPrefix + "notifications"},
		consumers: demo.DefaultConsumers().WithPrefix(demoPrefix),
	}
	if s.OwnPostgres {
		stage.schema = postgres.DefaultSchema
	}
	if s.OwnKafka || alone {
		stage.topics = demo.Topics{Orders: "orders", Notifications: "notifications"}
		stage.consumers = demo.DefaultConsumers()
	}
	tables, topics, err := stage.occupied(ctx)
	switch {
	case err != nil:
		return err
	case !f.namedDir && (tables && s.OwnPostgres || topics && s.OwnKafka):
		return errOccupied
	case tables || topics:
		a.Say("Replacing what an earlier run kept: the data in schemas %s and %s, and in the topics %v", stage.schema, orders.Schema, stage.topics.All())
		if err := a.Confirm(ctx, "Delete that data?"); err != nil {
			return err
		}
	}
	if err := stage.clear(ctx); err != nil {
		return err
	}
	if err := stage.set(ctx); err != nil {
		return err
	}
	if !f.keep {
		defer func() { err = errors.Join(err, stage.clear(context.WithoutCancel(ctx))) }()
	}
	log, err := a.logFile("demo.log")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()

	bar := a.Progress()
	shop := demo.Config{
		DatabaseURL: c.DatabaseURL, Schema: stage.schema, Brokers: brokers, Alone: alone, Topics: stage.topics, Consumers: stage.consumers,
		Operations: operations, Relays: f.relays, Chaos: f.chaos, LeaveDead: f.leave,
		Environment: a.relayEnvironment(c), RelayLog: log,
		Logger: command.NewLogger(log, config.Log{Level: c.Log.Level, Format: c.Log.Format}),
		Say:    bar.Say, Progress: bar.At, Tamper: a.Tamper,
	}
	if f.console {
		return a.showDemo(ctx, db, c.Console, shop)
	}
	result, err := demo.Run(ctx, db, shop)
	bar.Finish()
	if err != nil {
		return fmt.Errorf("%w (see the log %s)", err, log.Name())
	}
	report := newDemoReport(result, s, time.Since(started))
	if err := a.Document(report, report.show); err != nil {
		return err
	}
	if f.keep {
		where := "--state-dir " + a.StateDir
		if !s.OwnPostgres {
			where = "--schema " + stage.schema + " and the same addresses"
		}
		a.Say("Kept: schema %s, topics %s and %s. To use them, give other commands:\n  %s", stage.schema, stage.topics.Orders, stage.topics.Notifications, where)
	}
	if !report.OK {
		return fmt.Errorf("demo: %w", command.ErrTrouble)
	}
	return nil
}

// showDemo serves the console of a running shop until the command is stopped.
func (a *app) showDemo(ctx context.Context, db *sql.DB, settings config.Console, shop demo.Config) error {
	settings.Environment = cmp.Or(settings.Environment, "demo")
	pages := console.Config{Schema: shop.Schema, Connection: shop.Brokers, Logger: shop.Logger}
	return web.Serve(ctx, db, settings, pages, "demo", func(ctx context.Context, url string) error {
		return demo.Live(ctx, db, shop, func() {
			a.Progress().Finish()
			a.Say("The shop is open. Watch it at %s\nPress Ctrl-C to stop.", url)
		})
	})
}

func (f demoFlags) operations(ctx context.Context, stdin io.Reader) ([]orders.Operation, error) {
	if f.relays < 1 {
		return nil, command.Usage(fmt.Errorf("--relays %v must be at least 1", f.relays))
	}
	if f.leave && !f.keep {
		return nil, command.Usage(errors.New("--leave-dead needs --keep"))
	}
	if f.leave && !f.chaos {
		return nil, command.Usage(errors.New("--leave-dead needs a dead letter: remove --chaos=false"))
	}
	if f.from == "" {
		if f.orders < 1 {
			return nil, command.Usage(fmt.Errorf("--orders %v must be at least 1", f.orders))
		}
		return orders.Generate(f.orders, 1), nil
	}
	file, err := input.Open(ctx, f.from, stdin)
	if err != nil {
		return nil, command.Usage(fmt.Errorf("--from: %w", err))
	}
	defer file.Close()
	operations, err := input.Operations(f.from, file)
	if err != nil {
		return nil, command.Usage(fmt.Errorf("--from %s: %w", f.from, err))
	}
	if len(operations) == 0 {
		return nil, command.Usage(fmt.Errorf("--from %s: no operations: write one JSON object a line, or remove --from", f.from))
	}
	return operations, nil
}

// demoStage is the schema and the topics that a demo uses.
type demoStage struct {
	db        *sql.DB
	brokers   kafka.Connection
	alone     bool // PostgreSQL is the broker, so the schema has the topics
	schema    string
	topics    demo.Topics
	consumers demo.Consumers
}

// occupied reports whether an earlier demo has left tables or topics.
func (s demoStage) occupied(ctx context.Context) (tables, topics bool, err error) {
	err = s.db.QueryRowContext(ctx, "select exists (select from pg_namespace where nspname in ($1, $2))", s.schema, orders.Schema).Scan(&tables)
	if err != nil || s.alone {
		return tables, false, err
	}
	client, err := broker.NewClient(s.brokers)
	if err != nil {
		return false, false, err
	}
	defer client.Close()
	listed, err := kadm.NewClient(client).ListTopics(ctx)
	return tables, slices.ContainsFunc(s.topics.All(), listed.Has), err
}

// set creates the demo's tables and topics.
func (s demoStage) set(ctx context.Context) error {
	if err := orders.CreateTables(ctx, s.db); err != nil {
		return err
	}
	if err := migrations.Up(ctx, s.db, migrations.Config{Schema: s.schema, Shards: 64}); err != nil { // with one shard, only one relay would work
		return err
	}
	if s.alone {
		return eventlog.Require(ctx, s.db, s.schema, true)
	}
	return broker.CreateTopics(ctx, s.brokers, demoPartitions, nil, s.topics.All()...)
}

// clear removes the demo's tables and topics.
func (s demoStage) clear(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	err := orders.DropTables(ctx, s.db)
	if _, dropErr := s.db.ExecContext(ctx, "drop schema if exists "+postgres.Quote(s.schema)+" cascade"); dropErr != nil {
		err = errors.Join(err, dropErr)
	}
	if s.alone {
		return err
	}
	return errors.Join(err, broker.DeleteTopics(ctx, s.brokers, s.consumers.All(), s.topics.All()))
}

// lockDemo makes sure that no two demos replace each other's tables.
func lockDemo(ctx context.Context, db *sql.DB) (release func() error, err error) {
	conn, err := db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	var locked bool
	err = conn.QueryRowContext(ctx, "select pg_try_advisory_lock(hashtext('millrace demo'))").Scan(&locked)
	if err == nil && !locked {
		err = fmt.Errorf("another demo is running on this database: %w", command.ErrConflict)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return func() error {
		_, err := conn.ExecContext(context.WithoutCancel(ctx), "select pg_advisory_unlock(hashtext('millrace demo'))")
		return errors.Join(err, conn.Close())
	}, nil
}

// relayEnvironment returns the settings, other than addresses, that a relay process inherits from this process.
func (a *app) relayEnvironment(c config.Config) []string {
	environment := []string{"MILLRACE_LOG_LEVEL=" + c.Log.Level, "MILLRACE_LOG_FORMAT=" + c.Log.Format}
	if a.Given("broker") {
		environment = append(environment, "MILLRACE_BROKER="+c.Broker)
	}
	if a.ConfigFile != "" {
		if path, err := filepath.Abs(a.ConfigFile); err == nil {
			environment = append(environment, "MILLRACE_CONFIG="+path)
		}
	}
	return environment
}
