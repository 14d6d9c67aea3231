// Package top has the command top, which shows the path of events in a terminal. It reads PostgreSQL and Kafka, so it needs no
// Prometheus and also works while no relay runs.
package top

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
)

const minInterval = 100 * time.Millisecond

// New returns the command top.
func New(a *command.App) *cobra.Command {
	var (
		interval time.Duration
		once     bool
	)
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Watch events flow from the outbox to the consumers",
		Long: `Shows the rates, backlogs and problems of the outbox, the relays and the consumers. Press q to quit.

Rates cover about 5 seconds. "Written" also counts events that were rolled back. A question mark is a figure that could
not be measured. On Kafka, consumers have a rate, lag and age only if you give its address.

With --once or --json, or in a pipe, it prints one overview after one interval. With --output jsonl, it prints a line
for each interval until you stop it. It needs the operator's privileges and changes nothing.`,
		Args: command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) error {
			if interval < minInterval {
				return command.Usage(fmt.Errorf("--interval %s is too short: use at least %s", interval, minInterval))
			}
			a.Resume = "Nothing was changed."
			need := command.Need{Postgres: true, Tables: true, Kafka: a.StateDir != "", Alone: true}
			return a.WithDatabase(cmd, need, func(ctx context.Context, db *sql.DB, c config.Config, _ *command.Services) error {
				s, err := newSampler(db, c)
				if err != nil {
					return err
				}
				defer s.close()
				return show(ctx, a, s, interval, once)
			})
		}),
	}
	cmd.Flags().DurationVar(&interval, "interval", time.Second, "time between two overviews")
	cmd.Flags().BoolVar(&once, "once", false, "print one overview and exit")
	command.OutputFlags(cmd)
	command.DatabaseFlags(cmd)
	command.KafkaFlags(cmd, "embedded")
	command.StateFlags(cmd)
	return cmd
}

// errDone ends watch without a failure.
var errDone = errors.New("done")

func show(ctx context.Context, a *command.App, s *sampler, interval time.Duration, once bool) error {
	first := s.sample(ctx)
	if first.databaseErr != nil { // a missing privilege would otherwise be a screen of question marks
		return first.databaseErr
	}
	a.Progress().Finish()
	out, isFile := a.Stdout.(*os.File)
	if a.Output == command.OutputTable && !once && isFile && term.IsTerminal(int(out.Fd())) && os.Getenv("TERM") != "dumb" {
		return onScreen(ctx, a.Stdin, out, func(ctx context.Context, draw func(overview) error) error {
			if err := draw(first); err != nil {
				return err
			}
			return watch(ctx, s, interval, draw)
		})
	}
	return watch(ctx, s, interval, func(o overview) (err error) {
		if a.Output == command.OutputTable {
			_, err = fmt.Fprintln(a.Stdout, strings.Join(o.lines(page{}), "\n"))
		} else {
			err = a.Document(o)
		}
		if err != nil || a.Output == command.OutputJSONLines && !once {
			return err
		}
		if o.databaseErr != nil {
			return o.databaseErr
		}
		if o.kafkaErr != nil { // ReachBrokers names the cause and chooses the exit code
			return cmp.Or(command.ReachBrokers(ctx, s.groups.connection), o.kafkaErr)
		}
		return errDone
	})
}

// watch passes an overview to use after each interval. A slow database gets one question at a time.
func watch(ctx context.Context, s *sampler, interval time.Duration, use func(overview) error) (err error) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for err == nil {
		select {
		case <-ctx.Done():
			err = context.Cause(ctx)
		case <-ticker.C:
			if o := s.sample(ctx); ctx.Err() == nil {
				err = use(o)
			}
		}
	}
	if errors.Is(err, errDone) {
		return nil
	}
	return err
}
