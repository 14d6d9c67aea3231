package trials

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/cmd/app/internal/trials/crash"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/connstring"
)

type labFlags struct {
	name     string
	matrix   bool
	seed     uint64
	kills    int
	each     int
	failFast bool
	stride   int
	parallel int
	shards   int
	record   string
	commit   string
}

// allCases stands for the named cases and every crash point once.
const allCases = "all"

func newLab(a *app) *cobra.Command {
	var f labFlags
	cmd := &cobra.Command{
		Use:   "lab",
		Short: "Crash processes at every point, and check the result",
		Long: `Runs writers, relays and consumers as processes, and crashes one at a named point. It then compares commits, topics,
effects, balances and order with its own journals. It trusts no log or counter of Millrace.

--case all runs the eight named cases and each crash point once. --seed chooses the actions, relays and batches, and
--matrix runs every combination. --case kills runs only the random --kills. --case boundaries kills before and after
each read and write.

Without addresses, the lab starts PostgreSQL and Kafka in --state-dir. Each case creates and removes its own schema,
topics and consumer group. Exit code 3 means that a check failed.

With --broker postgres, the lab needs no Kafka. It then runs the cases log-*, and leaves out c4, restored and two-databases.

A relay that keeps losing its lease fails the case. "lost leases" counts all losses, also those to a stall or a crash.
"second try" means that other relays did the work before the chosen relay could crash, so the case ran again.
"needs shards" means that the case ran with one relay, because --shards is too low to give work to several.

The cases: ` + strings.Join(append(crash.Names(), crash.KillsCase), ", ") + `.`,
		Example: `  millrace lab --case all
  millrace lab --case c4 --matrix
  millrace lab --case all --broker postgres
  millrace lab --case all --shards 1
  millrace lab --case boundaries --stride 10
  millrace lab --case all --matrix --seed 7 --kills 100 --kafka real --record lab.jsonl`,
		Args: command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) error { return a.lab(cmd, f) }),
	}
	cmd.Flags().StringVar(&f.name, "case", allCases, "name of a case, or all")
	cmd.Flags().BoolVar(&f.matrix, "matrix", false, "every combination of points, actions, relays and batches")
	cmd.Flags().Uint64Var(&f.seed, "seed", 1, "seed that makes random choices repeatable")
	cmd.Flags().IntVar(&f.kills, "kills", 0, "additional SIGKILLs at random times under load")
	cmd.Flags().IntVar(&f.each, "kills-per-case", crash.KillsPerCase, "random kills between two checks")
	cmd.Flags().BoolVar(&f.failFast, "fail-fast", false, "end with the first case that fails")
	cmd.Flags().IntVar(&f.stride, "stride", 1, "with --case boundaries: kill at every Nth read or write")
	cmd.Flags().IntVar(&f.parallel, "parallel", 3, "cases at once")
	cmd.Flags().IntVar(&f.shards, "shards", crash.DefaultShards, "shards of each case's outbox")
	cmd.Flags().StringVar(&f.record, "record", "", "append a line of JSON for each case to this file")
	cmd.Flags().StringVar(&f.commit, "commit", command.Revision(), "with --record: the commit to record, if the executable does not know it")
	command.OutputFlags(cmd)
	command.SettingsFlags(cmd)
	command.LogFlags(cmd)
	cmd.Flags().String("database-url", "", "PostgreSQL to use (MILLRACE_DATABASE_URL)")
	command.KafkaFlags(cmd, "embedded")
	command.OwnStateFlags(cmd)
	cmd.AddCommand(newLabSum(a))
	return cmd
}

// errFirst stops a lab run that was told to end at its first failure.
var errFirst = errors.New("a case has failed")

func (f labFlags) check() error {
	switch {
	case f.name != allCases && f.name != crash.KillsCase && !slices.Contains(crash.Names(), f.name):
		return fmt.Errorf("--case %q is unknown: use one of all, %s, %s", f.name, strings.Join(crash.Names(), ", "), crash.KillsCase)
	case f.kills < 0:
		return fmt.Errorf("--kills %v must be 0 or more", f.kills)
	case f.name == crash.KillsCase && f.kills == 0:
		return errors.New("--case kills needs --kills N")
	case f.each < 1:
		return fmt.Errorf("--kills-per-case %v must be at least 1", f.each)
	case f.stride < 1:
		return fmt.Errorf("--stride %v must be at least 1", f.stride)
	case f.stride > 1 && f.name != crash.BoundariesCase:
		return errors.New("--stride needs --case boundaries")
	case f.parallel < 1 || f.parallel > 16:
		return fmt.Errorf("--parallel %v must be between 1 and 16", f.parallel)
	case f.shards < 1 || f.shards > postgres.MaxShards:
		return fmt.Errorf("--shards %v must be between 1 and %d", f.shards, postgres.MaxShards)
	case (f.matrix || f.kills > 0) && f.name == crash.BoundariesCase:
		return errors.New("remove --matrix and --kills: they do not apply to --case boundaries")
	}
	return nil
}

func (f labFlags) cases() []crash.Case {
	switch {
	case f.name == allCases && f.matrix:
		return crash.Matrix()
	case f.name == allCases:
		return crash.All(f.seed)
	}
	return crash.Of(f.name, f.matrix, f.seed)
}

func (a *app) lab(cmd *cobra.Command, f labFlags) error {
	if err := f.check(); err != nil {
		return command.Usage(err)
	}
	record, err := openLabRecord(f)
	if err != nil {
		return err
	}
	a.Resume = fmt.Sprintf("Run the lab again with --seed %d to repeat the same cases.", f.seed)
	n := command.Need{Postgres: true, Kafka: true, Start: true, AsSet: true}
	err = a.WithDatabase(cmd, n, func(ctx context.Context, db *sql.DB, c config.Config, s *command.Services) error {
		if err := record.on(ctx, db, s.KafkaSource); err != nil {
			return err
		}
		return a.labOn(ctx, db, c, record, f)
	})
	return errors.Join(err, record.close())
}

func (a *app) labOn(ctx context.Context, db *sql.DB, c config.Config, record *labRecord, f labFlags) (err error) {
	log, err := a.logFile("lab.log")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	bar := a.Progress()
	ctx, failed := context.WithCancelCause(ctx)
	defer failed(nil)
	lab := crash.Config{
		DB: db, DatabaseURL: connstring.WithDefault(c.DatabaseURL, "binary_parameters", "yes"), OnPostgres: c.Broker == config.PostgresBroker,
		Seed: f.seed, Shards: f.shards, Parallel: f.parallel, WorkerLog: log,
		Done: func(r crash.Result, done, total int) {
			bar.At("cases", done, total)
			record.add(r)
			if f.failFast && !r.Passed {
				failed(errFirst)
			}
		},
	}
	if !lab.OnPostgres {
		if lab.Brokers, err = command.CheckedConnection(ctx, c.Kafka); err != nil {
			return err
		}
	}
	var results []crash.Result
	switch cases := lab.Applying(f.cases()); {
	case f.name == crash.BoundariesCase:
		results, err = crash.Boundaries(ctx, lab, f.stride)
	case len(cases) > 0 || f.name == crash.KillsCase:
		results, err = crash.Run(ctx, lab, append(cases, crash.Kills(f.kills, f.each)...))
	case lab.OnPostgres:
		return command.Usage(fmt.Errorf("--case %s needs Kafka, but broker is set to postgres", f.name))
	default:
		return command.Usage(fmt.Errorf("--case %s needs --broker postgres", f.name))
	}
	bar.Finish()
	if errors.Is(context.Cause(ctx), errFirst) {
		err = nil
	}
	if err != nil && len(results) == 0 {
		return fmt.Errorf("%w (see the log %s)", err, log.Name())
	}
	report := newLabReport(results)
	if printErr := a.Document(report, report.show); printErr != nil {
		return errors.Join(err, printErr)
	}
	if err != nil {
		return err
	}
	if report.Failed > 0 {
		return fmt.Errorf("lab: %w", command.ErrTrouble)
	}
	return nil
}

// labRecord is a file that collects the results of many runs, one line each. A nil labRecord writes nothing.
type labRecord struct {
	seed   uint64
	shards int
	commit string
	kafka  string
	server string

	mu   sync.Mutex
	file *os.File
	err  error
}

// labLine is one line of a labRecord. Scripts rely on the field names.
type labLine struct {
	At         time.Time `json:"at"`
	Commit     string    `json:"commit,omitempty"`
	Kafka      string    `json:"kafka"`
	Postgres   string    `json:"postgres,omitempty"` // its version
	Seed       uint64    `json:"seed"`
	Case       string    `json:"case"`
	Action     string    `json:"action"`
	Relays     int       `json:"relays"`
	Batch      int       `json:"batch"`
	Passed     bool      `json:"passed"`
	Reached    bool      `json:"reached"`
	Kills      int       `json:"kills"`
	Violations []string  `json:"violations"`
	Seconds    float64   `json:"seconds"`
	Shards     int       `json:"shards,omitempty"`
	LostLeases int       `json:"lost_leases,omitempty"`
	SecondTry  bool      `json:"second_try,omitempty"`

	// lab/planted sets these fields in its lines about planted bugs.
	Bug      string `json:"bug,omitempty"`
	Scenario string `json:"scenario,omitempty"`
	Caught   bool   `json:"caught,omitempty"`
	Faults   int    `json:"faults,omitempty"` // faults until the bug was caught, or all faults if it was not
}

func openLabRecord(f labFlags) (*labRecord, error) {
	if f.record == "" {
		return nil, nil //nolint:nilnil // nothing is recorded
	}
	file, err := os.OpenFile(f.record, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644) //nolint:gosec // the operator names the file, for others to read
	if err != nil {
		return nil, command.Usage(fmt.Errorf("--record: %w", err))
	}
	return &labRecord{seed: f.seed, shards: f.shards, commit: f.commit, file: file}, nil
}

// on records which Kafka and which PostgreSQL the results come from.
func (l *labRecord) on(ctx context.Context, db *sql.DB, kafka string) error {
	if l == nil {
		return nil
	}
	l.kafka, _, _ = strings.Cut(kafka, " (")       // what it is, without the warning
	l.kafka, _, _ = strings.Cut(l.kafka, " from ") // and without where it is on this machine
	return db.QueryRowContext(ctx, "select split_part(current_setting('server_version'), ' ', 1)").Scan(&l.server)
}

// add appends a result. If the write fails, close returns the error.
func (l *labRecord) add(r crash.Result) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	line := labLine{
		At: time.Now().UTC().Truncate(time.Millisecond), Commit: l.commit, Kafka: l.kafka, Postgres: l.server, Seed: l.seed, Case: r.Case, Action: string(r.Action),
		Relays: r.Relays, Batch: r.Batch, Passed: r.Passed, Reached: r.Reached, Kills: r.Kills,
		Violations: append([]string{}, r.Violations...), Seconds: roundedSeconds(r.Seconds),
		Shards: l.shards, LostLeases: r.LostLeases, SecondTry: r.SecondTry,
	}
	l.err = errors.Join(l.err, json.NewEncoder(l.file).Encode(line))
}

func (l *labRecord) close() error {
	if l == nil {
		return nil
	}
	return errors.Join(l.err, l.file.Close())
}
