package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/database/objects"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/status/setup"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

// maxNamed limits how many causes of one kind a result names.
const maxNamed = 3

var errNoDatabase = errors.New("PostgreSQL is unreachable")

// Status is the outcome of a check.
type Status string

// The outcomes of a check. OK needs no action. Warning means that the setup works, but could be better or safer. Failed means that
// the setup does not work or loses data. Skipped means that the check could not run.
const (
	OK      Status = "ok"
	Warning Status = "warning"
	Failed  Status = "failed"
	Skipped Status = "skipped"
)

// Result is the result of one check. If a check runs once for each topic or other object, its name ends in a colon and that object.
type Result struct {
	Name   string `json:"name"`
	Status Status `json:"status"`
	Detail string `json:"detail"` // the effective value and, unless it is OK, what to do: one line
}

func ok(format string, args ...any) Result { return Result{"", OK, fmt.Sprintf(format, args...)} }
func warning(format string, args ...any) Result {
	return Result{"", Warning, fmt.Sprintf(format, args...)}
}
func failed(format string, args ...any) Result {
	return Result{"", Failed, fmt.Sprintf(format, args...)}
}
func skipped(format string, args ...any) Result {
	return Result{"", Skipped, fmt.Sprintf(format, args...)}
}

func (r Result) as(name string) Result { return Result{name, r.Status, r.Detail} }

// examination is the state of one call of Examine.
type examination struct {
	Services
	config  Config
	objects objects.Names // Millrace's own; found before the checks, so that the search uses up no check's time limit
	admin   *ask.Admin
	source  *Source

	// A check sets these for the later ones.
	debezium      bool // it is the carrier
	noCoordinator bool // the check of the coordinators has failed, which explains the state of the groups

	// These belong to the running check.
	in  Inflow // the facts that its alerts judge
	err error  // the first failure of its readings; it is then skipped, whatever it has made of the missing facts
}

// Examine runs doctor's checks in a fixed order. It returns an error only for an invalid Config, and then runs no check. When ctx ends,
// the remaining checks are skipped. The caller closes the services.
func Examine(ctx context.Context, s Services, c Config) (results []Result, err error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	c.setDefaults()
	script, err := migrations.SQL(migrations.Config{})
	if err != nil {
		return nil, err
	}
	e := &examination{Services: s, config: c, objects: objects.CreatedBy(script)}
	if s.DB != nil {
		if e.source, err = NewSource(s.DB, retention.Config{Schema: c.Schema, Outbox: c.OutboxAge, OtherBroker: s.OtherBroker}); err != nil {
			return nil, err
		}
	}
	if s.Kafka != nil {
		e.admin = ask.Kafka(s.Kafka)
	}
	for _, one := range checks() {
		if e.lists(one.needs) {
			results = append(results, e.run(ctx, one)...)
		}
	}
	return results, nil
}

// lists reports whether a check appears at all. PostgreSQL alone leaves out Kafka's checks, which other brokers list as skipped.
func (e *examination) lists(needs need) bool {
	switch {
	case needs&erasing != 0:
		return slices.Contains(e.config.For, ForErasure)
	case e.Alone:
		return needs&(cluster|kafkaClient) == 0
	}
	return needs&logOnly == 0
}

// obstacle says why a check cannot run, or returns "".
func (e *examination) obstacle(needs need) string {
	switch {
	case e.OtherBroker && needs&(cluster|kafkaOrLog|kafkaClient) != 0:
		return "the broker is not Kafka"
	case e.admin == nil && !e.Alone && needs&(cluster|kafkaOrLog) != 0:
		return "Kafka is unreachable"
	case e.DB == nil && needs&database != 0:
		return errNoDatabase.Error()
	case e.debezium && needs&relayed != 0:
		return "Debezium is the carrier"
	}
	return ""
}

func (e *examination) run(ctx context.Context, c check) []Result {
	if c.needs&ownLimit == 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, e.config.Timeout)
		defer cancel()
	}
	e.in, e.err = Inflow{Flow: Flow{Now: time.Now(), Alone: e.Alone}}, nil
	switch obstacle := e.obstacle(c.needs); {
	case c.several != nil && obstacle == "":
		return c.several(e, ctx)
	case c.name == "":
		return nil
	case obstacle != "":
		return []Result{skipped("%s", obstacle).as(c.name)}
	}
	return []Result{e.judge(ctx, c).as(c.name)}
}

// judge reports the concerns of a check even if it could read only some of its facts.
func (e *examination) judge(ctx context.Context, c check) Result {
	if c.read != nil {
		if e.err = c.read(e.source, ctx, &e.in.Flow); postgres.State(e.err) == postgres.InsufficientPrivilege {
			e.err = errors.New("this role cannot read it: use an operator's role")
		}
	}
	r := c.examine(e, ctx)
	var texts []string
	if c.severity != "" {
		for _, concern := range newSituation(&Outflow{Flow: e.in.Flow}, &e.in, nil).concerns(c) {
			texts = append(texts, concern.text())
		}
	}
	switch {
	case texts != nil:
		if r.Status == Warning {
			texts = append(texts, r.Detail)
		}
		return Result{Status: c.severity, Detail: strings.Join(texts, " ")}
	case e.err != nil:
		return e.skip(ctx, e.err)
	}
	return r
}

// take returns the value of a reading, and keeps its failure for the running check.
func (e *examination) take[T any](value T, err error) T {
	e.err = cmp.Or(e.err, err)
	return value
}

// rows takes all rows of a statement.
func (e *examination) rows[T any](ctx context.Context, places func(*T) []any, statement string, args ...any) []T {
	return e.take(postgres.Collect(ctx, e.DB, places, e.sql(statement), args...))
}

// row returns a function that takes the only row of a statement.
func (e *examination) row(ctx context.Context, statement string, args ...any) (scan func(places ...any)) {
	return func(places ...any) {
		if e.err == nil {
			e.err = postgres.QueryRow(ctx, e.DB, e.sql(statement), args...).Scan(places...)
		}
	}
}

// file takes a statement of the folder sql.
func (e *examination) file(name string) string {
	return string(e.take(files.ReadFile("sql/" + name + ".sql")))
}

// sql names the schema in a statement.
func (e *examination) sql(statement string) string {
	return postgres.Statement(statement, e.config.Schema)
}

func (e *examination) skip(ctx context.Context, err error) Result {
	return skipped("%s", e.reason(ctx, err))
}

// explained returns an error that keeps its reason beyond the end of ctx. It returns nil for nil.
func (e *examination) explained(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	return errors.New(e.reason(ctx, err))
}

// reason says in one line why a check could not run. It leaves out confidential details.
func (e *examination) reason(ctx context.Context, err error) string {
	switch state := postgres.State(err); {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return "no answer within " + e.config.Timeout.String()
	case ctx.Err() != nil:
		return "interrupted"
	case state == postgres.UndefinedTable, state == postgres.UndefinedSchema, state == postgres.UndefinedColumn, state == postgres.UndefinedFunction:
		return setup.ErrOutdated.Error()
	case state != "":
		return "PostgreSQL says: " + postgres.Message(err)
	}
	return oneLine(err.Error())
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// some joins the first few causes.
func some(causes []string, separator string) string {
	return strings.Join(causes[:min(len(causes), maxNamed)], separator)
}

func (e *examination) reachPostgres(ctx context.Context) Result {
	return e.reach(ctx, e.DatabaseError, e.DB.PingContext)
}

func (e *examination) reachKafka(ctx context.Context) Result {
	return e.reach(ctx, e.KafkaError, func(ctx context.Context) error { return ask.Ping(ctx, e.Kafka) })
}

func (e *examination) reach(ctx context.Context, before error, ping func(context.Context) error) Result {
	if before != nil {
		return failed("%s", oneLine(before.Error()))
	}
	began := time.Now()
	if err := ping(ctx); err != nil {
		return failed("it does not answer any more: %s", e.reason(ctx, err))
	}
	return ok("it answers in %s", time.Since(began).Round(100*time.Microsecond))
}
