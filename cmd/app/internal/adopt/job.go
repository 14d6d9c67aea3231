package adopt

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/database/destination"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/kafka"
)

const auditSQL = `insert into {{schema}}.audit (actor, action, subject, reason, detail) values ($1, $2, $3, $4, $5::text::jsonb)`

// idleLimit is how long a frozen command keeps its locks.
const idleLimit = 15 * time.Second

// Actions in the audit.
const (
	actionImport   = "adopt_import"
	actionRollback = "adopt_rollback"
)

// job is one run of a subcommand.
type job struct {
	flags
	app        *command.App
	db         *sql.DB
	config     config.Config
	connection kafka.Connection
	admin      *ask.Admin
	shards     int
	report     *report
	stoppedAt  map[int32]int64 // the old group's offsets, unless it is still reading
	earlier    []source        // in a dry run, the tables that the command would change before this one
}

func (j *job) sql(template string) string { return postgres.Statement(template, j.config.Schema) }

// transaction has no limit for a statement, because one statement copies the whole backlog.
func (j *job) transaction() postgres.Tx {
	return postgres.Tx{Idle: idleLimit, Lock: max(j.wait, idleLimit), Statement: postgres.NoLimit, Durable: true, Planning: postgres.Uncompiled}
}

// partitioner returns the rule by which a relay with these settings would place the topic's keys. That includes an exception which
// the relay would store before its first send.
func (j *job) partitioner(ctx context.Context, topic string, format kafka.TopicFormat) (own kafka.Partitioner, exception bool, err error) {
	stored, err := destination.Read(ctx, j.db, j.config.Schema)
	migrated := postgres.State(err) != postgres.UndefinedTable // a plan can come before the first migration
	if !migrated {
		stored.Partitioner = destination.OfNewOutbox
	} else if err != nil {
		return "", false, err
	}
	given := j.config.Kafka
	own = kafka.Partitioner(transport.Partitioners{Outbox: stored.Partitioner, Exceptions: stored.Exceptions}.Of(topic, given.Partitioner))
	other := transport.Exception(own, format.Partitioners, format.Keys)
	if other == "" || given.Partitioner != "" || given.AllowMovedKeys {
		return own, false, nil
	}
	if migrated {
		if written, err := destination.Written(ctx, j.db, j.config.Schema, topic); err != nil || written {
			return own, false, err
		}
	}
	return other, true, nil
}

// proceed reports whether the change may follow its examination.
func (j *job) proceed() (bool, error) {
	if len(j.report.Problems) > 0 {
		return false, nil
	}
	err := j.confirm(j.report)
	return err == nil && !j.confirmation.DryRun, err
}

// confirm compares --confirm with an examination, or offers its value in a dry run. The value names a consumer's records by their
// topic, group and offsets. It names a table only with its number of pending rows, because a table moves whole, with all later rows.
func (j *job) confirm(examined *report) error {
	var facts []string
	if j.consumer != "" {
		facts = []string{j.consumer, j.topics[0], j.group, fmt.Sprint(j.stoppedAt)}
	}
	for _, t := range examined.Tables {
		facts = append(facts, t.Table, strconv.FormatInt(t.Pending, 10))
	}
	current := confirmation.Counted(examined.Pending, facts...)
	j.report.Offer = j.confirmation.Offer(current)
	return j.confirmation.Compare(current)
}

func (j *job) audit(ctx context.Context, on postgres.Executor, action, subject string, detail map[string]any) error {
	detail["changed"] = j.report.Changed
	text, err := json.Marshal(detail)
	if err != nil {
		return err
	}
	_, err = postgres.Exec(ctx, on, j.sql(auditSQL), j.actor, action, subject, j.reason, string(text))
	return err
}

// report is the result of every subcommand. Pending and Importable are counted before the change.
type report struct {
	Pending     int64          `json:"pending"`
	Importable  int64          `json:"importable"`
	DeadLetters int64          `json:"dead_letters"` // poison messages among the pending records
	Changed     int64          `json:"changed"`
	Scheduled   int64          `json:"scheduled"` // events that a rollback leaves in the outbox
	LockedMS    int64          `json:"locked_ms"`
	DryRun      bool           `json:"dry_run"`
	Tables      []tableReport  `json:"tables"`
	Topics      []topicReport  `json:"topics"`
	Problems    []string       `json:"problems"`
	Notes       []string       `json:"notes"`
	Skipped     []skippedTable `json:"skipped"`
	command.Offer

	unfinished string // what remains to do after some tables were changed
}

type skippedTable struct {
	Table  string `json:"table"`
	Reason string `json:"reason"`
}

func (s skippedTable) String() string { return "Table " + s.Table + " is skipped: " + s.Reason + "." }

type tableReport struct {
	Table   string `json:"table"`
	Kind    string `json:"kind"`
	Adopted bool   `json:"adopted"`
	Pending int64  `json:"pending"`
}

type topicReport struct {
	Topic        string   `json:"topic"`
	Partitions   int32    `json:"partitions"`
	Marshaler    string   `json:"marshaler"`
	Key          string   `json:"key"`
	Partitioners []string `json:"partitioners"`
}

func newReport(dryRun bool) *report {
	return &report{DryRun: dryRun, Tables: []tableReport{}, Topics: []topicReport{}, Problems: []string{}, Notes: []string{}, Skipped: []skippedTable{}}
}

func (r *report) problemf(format string, args ...any) {
	r.Problems = append(r.Problems, fmt.Sprintf(format, args...))
}

func (r *report) notef(format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
}

func (r *report) skip(s source, reason string) {
	r.Skipped = append(r.Skipped, skippedTable{s.quoted, reason})
}

// add merges the report of further tables. LockedMS becomes the longest lock.
func (r *report) add(other *report) {
	r.Pending += other.Pending
	r.Importable += other.Importable
	r.Changed += other.Changed
	r.Scheduled += other.Scheduled
	r.LockedMS = max(r.LockedMS, other.LockedMS)
	r.Tables = append(r.Tables, other.Tables...)
	r.Topics = append(r.Topics, other.Topics...)
	r.Problems = appendMissing(r.Problems, other.Problems)
	r.Notes = appendMissing(r.Notes, other.Notes)
}

func appendMissing(list, more []string) []string {
	for _, text := range more {
		if !slices.Contains(list, text) {
			list = append(list, text)
		}
	}
	return list
}

// print writes the report and returns the error that decides the exit code.
func (r *report) print(a *command.App) error {
	err := a.Document(r, func(t table.Writer) {
		t.AppendRows([]table.Row{
			{"pending", r.Pending}, {"importable", r.Importable}, {"dead letters", r.DeadLetters}, {"changed", r.Changed},
			{"problems", command.Verdict(len(r.Problems))},
		})
	}, func(t table.Writer) {
		t.AppendHeader(table.Row{"table", "kind", "adopted", "pending"})
		for _, s := range r.Tables {
			t.AppendRow(table.Row{s.Table, s.Kind, s.Adopted, s.Pending})
		}
	}, func(t table.Writer) {
		t.AppendHeader(table.Row{"topic", "partitions", "marshaler", "--key", "partitioner"})
		for _, s := range r.Topics {
			t.AppendRow(table.Row{s.Topic, s.Partitions, s.Marshaler, s.Key, strings.Join(s.Partitioners, " or ")})
		}
	}, r.Hint)
	if err != nil {
		return err
	}
	for _, note := range r.Notes {
		a.Say("%s", note)
	}
	for _, skipped := range r.Skipped {
		a.Say("%s", skipped)
	}
	for _, problem := range r.Problems {
		text, statements, hasStatements := strings.Cut(problem, "\n")
		a.Say("Problem: %s", text)
		if hasStatements {
			a.Progress().Verbatim(statements)
		}
	}
	switch {
	case r.unfinished != "":
		return fmt.Errorf("%w: %s", command.ErrPartly, r.unfinished)
	case len(r.Problems) > 0:
		return fmt.Errorf("%w, and nothing was changed", command.ErrTrouble)
	case r.DryRun:
		a.Say("This was a dry run, so nothing was changed.")
	case r.Scheduled > 0:
		return fmt.Errorf("%w: %d scheduled events stay in the outbox: run a relay for them, or repeat the rollback when they are due",
			command.ErrPartly, r.Scheduled)
	}
	return nil
}
