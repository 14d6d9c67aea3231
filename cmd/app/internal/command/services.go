package command

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/tools/service"
)

// Need says which services a command uses. Tables requires a migrated schema. Start starts each service that has no address.
type Need struct {
	Postgres, Kafka bool
	Tables          bool
	Since           int64 // with Tables: the oldest version that serves; 0 is the newest
	Start           bool

	// A command that needs Kafka refuses other brokers, unless it sets one of these.
	Alone     bool // it also works on PostgreSQL alone, and follows the broker that the database has stored
	AnyBroker bool // like Alone, and it also works with the setting broker=other
	AsSet     bool // like Alone, but only the setting counts
}

// Services says where a command's PostgreSQL and Kafka come from. Close stops those that the command started.
type Services struct {
	PostgresSource, KafkaSource string
	OwnPostgres, OwnKafka       bool // in the state directory, rather than given by address
	Shared                      bool // another command runs a service of the state directory

	// Postgres and Kafka are nil unless this command has started them.
	Postgres *service.Postgres
	Kafka    *service.Kafka

	stops []func() error
}

// services fills in the missing addresses in c. The services that it starts run until Close.
func (a *App) services(ctx context.Context, c *config.Config, n Need) (_ *Services, err error) {
	s := &Services{PostgresSource: "given", KafkaSource: "given"}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Close())
		}
	}()
	if n.Kafka && a.kafkaKind != "embedded" && a.kafkaKind != "real" {
		return nil, Usage(fmt.Errorf("--kafka %q is unknown: use embedded or real", a.kafkaKind))
	}
	local := n.Start || a.StateDir != ""
	if n.Alone && !n.Postgres { // the command reads only the broker, which may be the database
		n.Postgres = c.Broker == config.PostgresBroker || c.DatabaseURL == "" && len(c.Kafka.Brokers) == 0 && a.keeps("postgres")
	}
	if n.Postgres && local {
		if err := a.localPostgres(ctx, c, n, s); err != nil {
			return nil, err
		}
	}
	unasked := a.askForBroker(ctx, c, n) // it matters only if Kafka is missing: a command reports a database that it cannot use
	if n.Kafka, err = a.needsKafka(*c, n); err != nil {
		return nil, err
	}
	if c.Broker == config.PostgresBroker {
		s.KafkaSource = "none"
	}
	switch {
	case !local:
		return s, a.checkAddresses(*c, n, unasked)
	case n.Kafka:
		return s, a.localKafka(ctx, c, n, s)
	}
	return s, nil
}

// checkAddresses names each missing address.
func (a *App) checkAddresses(c config.Config, n Need, unasked error) error {
	var missing []error
	if n.Postgres && c.DatabaseURL == "" {
		missing = append(missing, errors.New("no PostgreSQL is given: set --database-url or MILLRACE_DATABASE_URL"))
	}
	if n.Kafka && len(c.Kafka.Brokers) == 0 {
		missing = append(missing, errors.New("no Kafka is given: set --kafka-brokers or MILLRACE_KAFKA_BROKERS"), a.otherBrokers(n), unasked)
	}
	if len(missing) == 0 {
		return nil
	}
	return Usage(errors.Join(append(missing, errors.New(`To use the data of "dev" or "demo --keep", add --state-dir DIR instead.`))...))
}

// localPostgres uses the PostgreSQL of the state directory, unless another is given. A demo keeps no data of a given service.
func (a *App) localPostgres(ctx context.Context, c *config.Config, n Need, s *Services) error {
	given, kept := c.DatabaseURL != "", a.keeps("postgres")
	switch {
	case n.Start:
	case given && kept:
		return Usage(fmt.Errorf("--state-dir %s has a PostgreSQL of its own, and another one is given (--database-url, MILLRACE_DATABASE_URL or configuration): remove either --state-dir or that setting", a.StateDir))
	case !given && !kept && a.keepsKafka():
		return Usage(fmt.Errorf("--state-dir %s has Kafka but no PostgreSQL: set --database-url or MILLRACE_DATABASE_URL", a.StateDir))
	case !given && !kept:
		return a.nothingKept()
	}
	stateDir, err := a.openStateDir()
	if err != nil || given {
		return err
	}
	running, err := s.join(stateDir, "postgres", func() (record, func() error, error) {
		postgres, err := service.StartPostgres(ctx, service.PostgresConfig{StateDir: stateDir})
		if err != nil {
			return record{}, nil, err
		}
		s.Postgres = postgres
		stop := func() error { return s.Postgres.Stop() } // RestartPostgres replaces it
		return record{Address: []string{postgres.DSN()}, Source: postgres.Source()}, stop, nil
	})
	if err != nil {
		return err
	}
	c.DatabaseURL, s.PostgresSource, s.OwnPostgres = running.Address[0], running.Source, true
	a.Say("PostgreSQL: %s, data in %s", s.PostgresSource, stateDir)
	return nil
}

// localKafka is localPostgres for Kafka. It also detects which kind of broker the directory has.
func (a *App) localKafka(ctx context.Context, c *config.Config, n Need, s *Services) error {
	given, kept := len(c.Kafka.Brokers) > 0, a.keepsKafka()
	switch {
	case n.Start:
	case given && kept:
		return Usage(fmt.Errorf("--state-dir %s has a Kafka of its own, and another one is given (--kafka-brokers, MILLRACE_KAFKA_BROKERS or configuration): remove either --state-dir or that setting", a.StateDir))
	case !given && !kept && a.keeps("postgres"):
		return Usage(errors.Join(fmt.Errorf("--state-dir %s has PostgreSQL but no Kafka: set --kafka-brokers or MILLRACE_KAFKA_BROKERS", a.StateDir), a.otherBrokers(n)))
	case !given && !kept:
		return a.nothingKept()
	case a.kafkaGiven || !a.keeps("kafka-real"):
	case a.keeps("kafka-embedded"):
		return Usage(fmt.Errorf("--state-dir %s has an embedded and a real broker: choose with --kafka", a.StateDir))
	default:
		a.kafkaKind = "real"
	}
	stateDir, err := a.openStateDir()
	if err != nil || given {
		return err
	}
	running, err := s.join(stateDir, "kafka-"+a.kafkaKind, func() (record, func() error, error) {
		kafka, err := service.StartKafka(ctx, service.KafkaConfig{StateDir: stateDir, Real: a.kafkaKind == "real"})
		if err != nil {
			return record{}, nil, err
		}
		s.Kafka = kafka
		return record{Address: kafka.Brokers(), Source: kafka.Source()}, kafka.Stop, nil
	})
	if err != nil {
		return err
	}
	c.Kafka.Brokers, s.KafkaSource, s.OwnKafka = running.Address, running.Source, true
	a.Say("Kafka: %s, data in %s", s.KafkaSource, stateDir)
	return nil
}

// keeps reports whether the state directory has the data of a service.
func (a *App) keeps(name string) bool {
	_, err := os.Stat(filepath.Join(a.StateDir, name))
	return a.StateDir != "" && err == nil
}

func (a *App) keepsKafka() bool { return a.keeps("kafka-embedded") || a.keeps("kafka-real") }

func (a *App) nothingKept() error {
	return Usage(fmt.Errorf(`--state-dir %s: nothing there. Check the path, or fill it with "millrace demo --keep --state-dir %[1]s"`, a.StateDir))
}

func (a *App) openStateDir() (string, error) {
	dir, err := filepath.Abs(a.StateDir)
	if err != nil {
		return "", err
	}
	return dir, MakeStateDir(dir)
}

// RestartPostgres stops Postgres, and starts it again at the same address.
func (s *Services) RestartPostgres(ctx context.Context) error {
	stopped := s.Postgres
	if err := stopped.Stop(); err != nil {
		return err
	}
	started, err := service.StartPostgres(ctx, stopped.Config())
	if err != nil {
		return err
	}
	s.Postgres = started
	if started.DSN() != stopped.DSN() {
		return errors.New("another program took the port of PostgreSQL during its restart")
	}
	return nil
}

// Close stops the services that this command started.
func (s *Services) Close() error {
	var errs []error
	for _, stop := range slices.Backward(s.stops) {
		errs = append(errs, stop())
	}
	s.stops = nil
	return errors.Join(errs...)
}

// record is a file next to a service's data. It says which process runs the service and where the service listens.
type record struct {
	PID     int      `json:"pid"`
	Address []string `json:"address"`
	Source  string   `json:"source"`
}

func recordPath(stateDir, name string) string {
	return filepath.Join(stateDir, "running-"+name+".json")
}

// readRecord returns the zero record unless its service is running.
func readRecord(path string) (r record, running bool) {
	content, err := os.ReadFile(path) //nolint:gosec // the operator names the directory
	if err == nil && json.Unmarshal(content, &r) == nil && r.PID > 0 && len(r.Address) > 0 && service.Alive(r.PID) {
		return r, true
	}
	return record{}, false
}

// join uses the service that another command has running in the state directory, or starts it.
func (s *Services) join(stateDir, name string, start func() (record, func() error, error)) (record, error) {
	path := recordPath(stateDir, name)
	if r, running := readRecord(path); running {
		s.Shared = true
		return r, nil
	}
	r, stop, err := start()
	if err != nil {
		return record{}, fmt.Errorf("start %s: %w", name, err)
	}
	s.stops = append(s.stops, stop)
	r.PID = os.Getpid()
	content, err := json.Marshal(r)
	if err != nil {
		return record{}, err
	}
	if err := os.WriteFile(path, content, 0o600); err != nil {
		return record{}, err
	}
	s.stops = append(s.stops, func() error {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	})
	return r, nil
}

// Prepare loads the configuration and completes the addresses.
func (a *App) Prepare(cmd *cobra.Command, n Need) (config.Config, *Services, error) {
	c, _, err := a.Load(cmd)
	if err != nil {
		return config.Config{}, nil, err
	}
	// A progress line would overwrite events that somebody is typing.
	in, _ := a.Stdin.(*os.File)
	if from := cmd.Flag("from"); from == nil || from.Value.String() != "-" || !terminal(in) {
		a.Progress().Doing(cmd.CommandPath() + " is working")
	}
	s, err := a.services(cmd.Context(), &c, n)
	return c, s, err
}

// WithDatabase calls f with the configuration, the services and an open database, and closes them after it.
func (a *App) WithDatabase(
	cmd *cobra.Command, n Need, f func(ctx context.Context, db *sql.DB, c config.Config, s *Services) error,
) (err error) {
	ctx := cmd.Context()
	c, s, err := a.Prepare(cmd, n)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	db, err := OpenDatabase(ctx, c)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if n.Tables {
		if err := requireMigrated(ctx, db, c.Schema, n.Since); err != nil {
			return err
		}
	}
	if n.Tables && !n.asksFirst() && !n.AsSet {
		if err := a.followBroker(ctx, db, &c); err != nil {
			return err
		}
	}
	err = f(ctx, db, c, s)
	return a.askForWholeIDs(ctx, IDs{DB: db, Schema: c.Schema}, a.IDsToChange, err)
}

// nobody is the user that PostgreSQL runs as when root starts it. Root gives its directories to this user.
const nobody = 65534

// MakeStateDir creates the directory if it is missing. It refuses a directory of another user, who could redirect the writes or
// point the command at other servers.
func MakeStateDir(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil { //nolint:gosec // PostgreSQL's user enters it
		return Usage(fmt.Errorf("--state-dir: %w", err))
	}
	for _, look := range []func(string) (os.FileInfo, error){os.Lstat, os.Stat} {
		info, err := look(dir)
		if err != nil {
			return Usage(fmt.Errorf("--state-dir: %w", err))
		}
		if !ours(info) {
			return Usage(fmt.Errorf("--state-dir %s belongs to another user, who could redirect what is written there: choose another directory", dir))
		}
	}
	return nil
}

func ours(info os.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return false
	}
	user := os.Geteuid()
	return int(stat.Uid) == user || user == 0 && stat.Uid == nobody
}
