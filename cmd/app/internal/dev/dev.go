// Package dev has the command dev, which gives a program under development its PostgreSQL and Kafka. The tests are in package cli,
// because they run the whole program.
package dev

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/cmd/app/internal/web"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/connstring"
	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/migrations"
)

// usualConsole is the default of the setting console.listen. Another project's dev may be there already.
const usualConsole = "127.0.0.1:8480"

const forgetClusterSQL = `update {{schema}}.outbox_kafka set cluster_id = null`

// Console serves the web console while work runs.
type Console func(ctx context.Context, db *sql.DB, c config.Config, work web.Work) error

type dev struct {
	*command.App
	console Console
	shards  *command.Shards
}

// New returns the command dev.
func New(a *command.App, console Console) *cobra.Command {
	var shards command.Shards
	cmd := &cobra.Command{
		Use:   "dev [-- COMMAND...]",
		Short: "Run your program with a local PostgreSQL and Kafka",
		Long: `Starts PostgreSQL and a broker, migrates, serves the console, and runs your command. Without a command, it prints the
addresses and waits. Your program runs the relay. Each topic that it writes to is created, with its .dlq topic.

The command gets DATABASE_URL, KAFKA_BROKER, MILLRACE_DATABASE_URL, MILLRACE_KAFKA_BROKERS and MILLRACE_DEVELOP=1. Signals
are passed on to it. When it exits, its remaining processes and the services stop, and dev exits with the command's code.

With --broker postgres, no Kafka starts, and the command gets MILLRACE_BROKER instead of Kafka's addresses. To rehearse
the switch, start dev again without that setting, and run "millrace broker switch kafka" with its --state-dir.

Each working directory has a --state-dir of its own. The data stays there for the next run: delete it to start afresh.
The built-in broker only imitates Kafka. --kafka real needs a JDK and Maven.`,
		Example: `  millrace dev -- go run ./examples/first
  millrace dev --broker postgres -- go run .
  millrace dev --json`,
		Args: cobra.ArbitraryArgs,
		RunE: a.Run(dev{a, console, &shards}.run),
	}
	cmd.Flags().SetInterspersed(false) // the flags after a command are that command's
	cmd.Flags().String("state-dir", "", "directory for the data of PostgreSQL and Kafka")
	cmd.Flags().String("console-listen", "", "address of the console (MILLRACE_CONSOLE_LISTEN), default 127.0.0.1:8480 or a free port")
	shards.Define(cmd)
	command.DatabaseFlags(cmd)
	command.KafkaFlags(cmd, "embedded")
	command.OutputFlags(cmd)
	command.LogFlags(cmd)
	return cmd
}

func (d dev) run(cmd *cobra.Command, args []string) error {
	d.Resume = "The data stays in the state directory."
	if err := d.shards.Check(); err != nil {
		return err
	}
	if len(args) > 0 {
		if _, err := exec.LookPath(args[0]); err != nil {
			return command.Usage(err)
		}
	}
	if d.StateDir == "" {
		here, err := os.Getwd()
		if err != nil {
			return err
		}
		d.StateDir = fmt.Sprintf("%s-dev-%.4x", service.DefaultStateDir(), sha256.Sum256([]byte(here)))
	}
	c, s, err := d.Prepare(cmd, command.Need{Postgres: true, Kafka: true, Start: true, AsSet: true})
	if err != nil {
		return err
	}
	code := 0
	if err = checkLocal(cmd, c); err == nil {
		code, err = d.serve(cmd.Context(), c, s, args)
	}
	err = errors.Join(err, s.Close())
	if code != 0 {
		return command.Exit{Code: code, Err: err}
	}
	return err
}

// checkLocal keeps a variable that was left in the shell from leading a migration and an unfinished program to production.
func checkLocal(cmd *cobra.Command, c config.Config) error {
	server, err := postgres.ParsePGX(c.DatabaseURL)
	if err != nil {
		return command.Usage(err)
	}
	const remedy = "is not on this machine: unset %s, or name it with --%s if you mean it"
	if !cmd.Flags().Changed("database-url") && !connstring.Loopback(net.JoinHostPort(server.Host, "0")) && !strings.HasPrefix(server.Host, "/") {
		host := server.Host
		if parsed, err := connstring.Parse(c.DatabaseURL); err != nil || parsed.Doubt != nil {
			host = "that address" // its host may be a part of the password
		}
		return command.Usage(fmt.Errorf("PostgreSQL at %s "+remedy, host, "MILLRACE_DATABASE_URL", "database-url"))
	}
	for _, broker := range c.Kafka.Brokers {
		if !cmd.Flags().Changed("kafka-brokers") && !connstring.Loopback(broker) {
			return command.Usage(fmt.Errorf("Kafka at %s "+remedy, broker, "MILLRACE_KAFKA_BROKERS", "kafka-brokers"))
		}
	}
	return nil
}

// serve returns the exit code of the user's command.
func (d dev) serve(ctx context.Context, c config.Config, s *command.Services, args []string) (code int, err error) {
	db, err := command.OpenDatabase(ctx, c)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if err := d.shards.Up(ctx, db, migrations.Config{Schema: c.Schema}); err != nil {
		return 0, err
	}
	if s.OwnPostgres && s.OwnKafka { // --kafka can have chosen the other broker of the state directory
		if _, err := postgres.Exec(ctx, db, postgres.Statement(forgetClusterSQL, c.Schema)); err != nil {
			return 0, err
		}
	}
	// The user's command needs all of this while it shuts down, so a signal does not end it.
	lasting, stop := context.WithCancel(context.WithoutCancel(ctx))
	var creating sync.WaitGroup
	defer creating.Wait()
	defer stop()
	if err := d.checkBroker(ctx, db, c); err != nil {
		return 0, err
	}
	d.Progress().Finish()
	d.DefaultLog = len(args) > 0 && !d.Given("log.level") && !d.Given("log.format")
	if c.Broker != config.PostgresBroker {
		topics, err := newTopics(ctx, db, c, d.Logger(c.Log))
		if err != nil {
			return 0, err
		}
		creating.Go(func() { topics.run(lasting) })
	}

	work := func(serving context.Context, consoleURL string) (err error) {
		if err := d.announce(c, s, consoleURL, len(args) == 0); err != nil {
			return err
		}
		if len(args) == 0 {
			return d.wait(ctx, serving)
		}
		code, err = d.runProgram(ctx, args, d.environment(c))
		return err
	}
	err = d.console(lasting, db, c, work)
	if errors.Is(err, syscall.EADDRINUSE) && c.Console.Listen == usualConsole {
		c.Console.Listen = "127.0.0.1:0"
		err = d.console(lasting, db, c, work)
	}
	return code, err
}

// checkBroker stores a wanted PostgreSQL. It allows Kafka beside a stored PostgreSQL, because the switch needs both.
func (d dev) checkBroker(ctx context.Context, db *sql.DB, c config.Config) error {
	if c.Broker == config.PostgresBroker {
		err := eventlog.Require(ctx, db, c.Schema, true)
		if errors.Is(err, eventlog.ErrOtherBroker) {
			return fmt.Errorf("%w\nFor a fresh database, choose another --state-dir.", err)
		}
		return err
	}
	inUse, err := eventlog.InUse(ctx, db, c.Schema)
	if inUse {
		d.Say(`PostgreSQL is the broker of this outbox. Kafka gets no events until you run "millrace broker switch kafka".`)
	}
	return err
}

type addresses struct {
	DatabaseURL  string   `json:"database_url"`
	KafkaBrokers []string `json:"kafka_brokers"`
	Console      string   `json:"console"`
	StateDir     string   `json:"state_dir"`
}

// announce leaves stdout to the user's command, unless JSON was asked for.
func (d dev) announce(c config.Config, s *command.Services, console string, alone bool) error {
	a := addresses{c.DatabaseURL, append([]string{}, c.Kafka.Brokers...), console, d.StateDir}
	if !s.OwnPostgres {
		a.DatabaseURL = withoutSecrets(c.DatabaseURL)
	}
	if !alone && d.Output == command.OutputTable { // the console has logged its address
		lines := "DATABASE_URL=" + a.DatabaseURL
		if len(a.KafkaBrokers) > 0 {
			lines += "\nKAFKA_BROKER=" + a.KafkaBrokers[0]
		}
		if s.OwnPostgres {
			lines += "\nFor millrace commands in another terminal, add: --state-dir " + a.StateDir
		}
		_, err := fmt.Fprintln(d.Stderr, command.Printable(lines)) // Say would break a long address
		return err
	}
	return d.Document(a, func(t table.Writer) {
		t.AppendRow(table.Row{"DATABASE_URL", a.DatabaseURL})
		if len(a.KafkaBrokers) > 0 {
			t.AppendRow(table.Row{"KAFKA_BROKER", a.KafkaBrokers[0]})
		}
		t.AppendRow(table.Row{"console", a.Console})
	})
}

func withoutSecrets(address string) string {
	u, err := url.Parse(address)
	if err != nil || u.Scheme == "" {
		return "as given"
	}
	query := u.Query()
	query.Del("password")
	query.Del("sslpassword")
	u.RawQuery = query.Encode()
	return u.Redacted()
}

// wait returns after a signal, like the command run, or when the console has failed.
func (d dev) wait(ctx, serving context.Context) error {
	d.Serves = true
	d.Say("Stop with Ctrl-C.")
	select {
	case <-ctx.Done():
	case <-serving.Done():
	}
	if stopped, ok := errors.AsType[command.Interrupted](context.Cause(ctx)); ok && stopped.Signal != syscall.SIGTERM {
		return stopped
	}
	return nil
}

// environment returns the variables of the user's command. Of two with one name, the later counts.
func (d dev) environment(c config.Config) []string {
	all := slices.DeleteFunc(os.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return name == config.Prefix+"DATABASE_URL_FILE" || name == "KAFKA_BROKER"
	})
	all = append(all, "DATABASE_URL="+c.DatabaseURL, config.Prefix+"DATABASE_URL="+c.DatabaseURL, config.Prefix+"SCHEMA="+c.Schema, config.Prefix+"DEVELOP=1")
	if d.Given("broker") {
		all = append(all, config.Prefix+"BROKER="+c.Broker)
	}
	if len(c.Kafka.Brokers) > 0 {
		all = append(all, "KAFKA_BROKER="+c.Kafka.Brokers[0], config.Prefix+"KAFKA_BROKERS="+strings.Join(c.Kafka.Brokers, ","))
	}
	return all
}
