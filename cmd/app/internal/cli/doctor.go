package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/jedib0t/go-pretty/v6/text"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/adopt"
	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/format/prose"
)

type doctorReport struct {
	OK       bool            `json:"ok"` // nothing failed
	Warnings int             `json:"warnings"`
	Failed   int             `json:"failed"`
	Skipped  int             `json:"skipped"`
	Checks   []health.Result `json:"checks"`

	total int // Checks may have only the problems
}

func newDoctor(a *app) *cobra.Command {
	var examined health.Config
	var onlyProblems bool
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check the installation and say what to fix",
		Long: `Checks PostgreSQL, Kafka, topics, privileges, clocks and the outbox, with the configuration that "millrace run" would use.
Each check shows the effective value and what to do. The command wakes the relays once and changes nothing.

It checks the topics of the newest events, and those that you name with --topic. Of each peer, it checks the
connection, the format, the privileges and the clock.

A check fails if events cannot be sent: for example, a topic is unavailable, an event is quarantined, or events wait and
no relay is running. A check also fails if Kafka has no coordinator for a consumer's group. To rule out an election,
that check waits up to 15s, whatever --timeout says. A warning is advice. Warnings and failed checks come last, and
--problems prints only them.

Exit codes: 0 no check failed, 3 a check failed, 7 PostgreSQL or Kafka is unreachable (the other checks still run).`,
		Args: command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) (err error) {
			a.Resume = "Run it again; it changes nothing."
			if err := examined.Validate(); err != nil {
				return command.Usage(err)
			}
			c, s, err := a.Prepare(cmd, command.Need{Postgres: true, Kafka: true, AnyBroker: true})
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, s.Close()) }()
			return a.doctor(cmd.Context(), c, examined, onlyProblems)
		}),
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&examined.Topics, "topic", nil, "also check this topic (may be repeated)")
	flags.StringSliceVar(&examined.For, "for", []string{health.ForRelay}, "purposes of the database role: "+strings.Join(health.Purposes, ", "))
	flags.DurationVar(&examined.LongTransaction, "long-transaction", 0, "warn of transactions older than this (default 5m)")
	flags.DurationVar(&examined.Timeout, "timeout", 0, "time limit for each check (default 5s)")
	flags.BoolVar(&onlyProblems, "problems", false, "print only warnings and failed checks, also in JSON")
	command.OutputFlags(cmd)
	command.DatabaseFlags(cmd)
	command.KafkaFlags(cmd, "embedded")
	command.StateFlags(cmd)
	return cmd
}

func (a *app) doctor(ctx context.Context, c config.Config, examined health.Config, onlyProblems bool) error {
	if c.Broker == config.PostgresBroker && len(examined.Topics) > 0 {
		return command.Usage(errors.New("--topic has nothing to check: PostgreSQL is the broker, and takes any topic"))
	}
	brokers, err := command.Connection(c.Kafka)
	if err != nil {
		return err
	}
	examined.Schema, examined.Publisher = c.Schema, publisherConfig(c, brokers)
	examined.Window, examined.OutboxAge = retentionConfig(c).Window(), c.Retention.Outbox
	examined.DatabaseURL, examined.DirectURL = c.DatabaseURL, forwarderConfig(c).Outbox.DirectURL

	others := command.OpenPeers(c)
	defer others.Close()
	reached := health.Services{Peers: others.Databases(), Forwarders: adopt.Backlogs}
	if reached.DB, reached.DatabaseError = command.OpenDatabase(ctx, c); reached.DB != nil {
		defer reached.DB.Close()
	}
	if c.Broker == config.PostgresBroker {
		reached.Alone = true
	} else if c.Broker == config.OtherBroker {
		reached.OtherBroker = true
	} else if reached.KafkaError = command.ReachBrokers(ctx, brokers); reached.KafkaError == nil {
		if reached.Kafka, err = broker.NewClient(brokers); err != nil {
			return err
		}
		defer reached.Kafka.Close()
	}
	checks, err := health.Examine(ctx, reached, examined)
	if err != nil {
		return command.Usage(err)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	report := newDoctorReport(checks)
	if onlyProblems {
		report.Checks = slices.DeleteFunc(slices.Clone(checks), func(c health.Result) bool { return !isProblem(c) })
	}
	err = a.Document(report, report.show)
	unreached := errors.Join(reached.DatabaseError, reached.KafkaError)
	switch {
	case unreached != nil:
		return errors.Join(err, unreached)
	case report.Failed > 0:
		return errors.Join(err, fmt.Errorf("%w: failed: %d of %d", command.ErrTrouble, report.Failed, len(checks)))
	}
	return err
}

func newDoctorReport(checks []health.Result) doctorReport {
	count := map[health.Status]int{}
	for _, c := range checks {
		count[c.Status]++
	}
	return doctorReport{count[health.Failed] == 0, count[health.Warning], count[health.Failed], count[health.Skipped], checks, len(checks)}
}

func isProblem(c health.Result) bool { return c.Status == health.Warning || c.Status == health.Failed }

// show puts the problems last, where a terminal still shows them.
func (r doctorReport) show(t table.Writer) {
	colours := map[health.Status]text.Color{health.OK: text.FgGreen, health.Warning: text.FgYellow, health.Failed: text.FgRed, health.Skipped: text.Faint}
	t.AppendHeader(table.Row{"check", "status", "detail"})
	order := []health.Status{health.OK, health.Skipped, health.Warning, health.Failed}
	rows := withoutRepeatedSkips(r.Checks)
	slices.SortStableFunc(rows, func(a, b health.Result) int { return slices.Index(order, a.Status) - slices.Index(order, b.Status) })
	firstProblem := slices.IndexFunc(rows, isProblem)
	for n, c := range rows {
		if n > 0 && n == firstProblem {
			t.AppendSeparator()
		}
		t.AppendRow(table.Row{c.Name, command.Paint(colours[c.Status], c.Status), c.Detail})
		if c.Status == health.Failed {
			t.SetCaption("%s failed: %s", c.Name, remedyApart(c.Detail))
		}
	}
	problems := prose.Count(r.Warnings+r.Failed, "problem")
	t.AppendFooter(table.Row{problems, "", fmt.Sprintf("%d checks, warnings: %d, failed: %d, skipped: %d", r.total, r.Warnings, r.Failed, r.Skipped)})
}

// withoutRepeatedSkips puts one row in place of the checks that were skipped for the same reason, if there are many. An unreachable
// server would otherwise hide its own failure among them.
func withoutRepeatedSkips(checks []health.Result) (rows []health.Result) {
	const many = 5
	skipped := map[string]int{}
	for _, c := range checks {
		if c.Status == health.Skipped {
			skipped[c.Detail]++
		}
	}
	for _, c := range checks {
		if n := skipped[c.Detail]; c.Status == health.Skipped && n >= many {
			c.Name = fmt.Sprintf("%d checks", n)
			if slices.Contains(rows, c) {
				continue
			}
		}
		rows = append(rows, c)
	}
	return rows
}
