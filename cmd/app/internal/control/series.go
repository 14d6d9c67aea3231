package control

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/internal/admin/timers"
	"github.com/millrace-go/millrace/internal/chores"
	"github.com/millrace-go/millrace/internal/status/unfinished"
)

type seriesReport struct {
	Series     []timers.Series `json:"series"`
	MoreSeries bool            `json:"more_series"`
}

func findSeries(ctx context.Context, db *sql.DB, schema string, f timers.Filter, limit int) (seriesReport, error) {
	if err := checkTimerFilter(f); err != nil {
		return seriesReport{}, err
	}
	found, err := timers.ListSeries(ctx, db, schema, f, limit+1)
	return seriesReport{found[:min(len(found), limit)], len(found) > limit}, err
}

func (r seriesReport) show(t table.Writer) {
	t.AppendHeader(table.Row{"series", "state", "next tick", "topic", "type", "ticked until"})
	for _, s := range r.Series {
		t.AppendRow(table.Row{s.Key, s.State, s.NextAt.Format(time.RFC3339), s.Topic, s.EventType, s.TickedUntil.Format(time.RFC3339)})
	}
}

type forgetReport struct {
	timers.Series
	DryRun bool `json:"dry_run"`
}

func (c Commands) newTimersForget() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "forget KEY",
		Short: "Forget an overdue series that no program declares any more",
		Long: `Removes an overdue series from "timers list", which ends its alert. Its missing tick is never written. A program that
declares the series begins it again, with its next instant.

If several overdue series have the key, choose one with --topic and --type.

Exit codes: 5 no such overdue series, 6 the series has changed meanwhile.`,
		Args: command.ExactArgs(1),
	}
	filter, change := timers.Filter{State: unfinished.Overdue}, c.defineChange(cmd)
	cmd.Flags().StringVar(&filter.Topic, "topic", "", "the series' topic")
	cmd.Flags().StringVar(&filter.EventType, "type", "", "the series' event type")
	return c.onDatabase(cmd, func(ctx context.Context, db *sql.DB, schema string, args []string) error {
		if filter.Key = args[0]; filter.Key == "" {
			return command.Usage(errors.New(`the key is empty: use one from "timers list"`))
		}
		found, err := findSeries(ctx, db, schema, filter, 1)
		switch {
		case err != nil:
			return err
		case len(found.Series) == 0:
			return fmt.Errorf("a matching overdue series %q was %w.\nSee: millrace timers list --state overdue", filter.Key, command.ErrNotFound)
		case found.MoreSeries:
			return command.Usage(fmt.Errorf("several overdue series have the key %q: choose one with --topic and --type", filter.Key))
		}
		if _, err := command.Carry(ctx, c.App, change.Confirmation, chores.ForgetSeries(db, schema, found.Series[0]), *change.by); err != nil {
			return err
		}
		caption := "The series is forgotten."
		if change.DryRun {
			caption = "This is a dry run, so nothing was changed."
		}
		return c.Document(forgetReport{found.Series[0], change.DryRun}, func(t table.Writer) {
			found.show(t)
			t.SetCaption("%s", caption)
		})
	})
}
