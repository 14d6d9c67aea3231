package cli

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"runtime/debug"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/cmd/app/internal/input"
	"github.com/millrace-go/millrace/cmd/app/internal/publish"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/base/naming"
)

type publishFlags struct {
	topic  string
	from   string
	name   string
	batch  int
	dryRun bool
}

func newPublish(a *app) *cobra.Command {
	var f publishFlags
	cmd := &cobra.Command{
		Use:   "publish --topic TOPIC",
		Short: "Write the events of a JSON file to the outbox",
		Long: `Writes the events of a file to the outbox, in transactions of --batch events.
The file has one JSON object a line, or one JSON array. It is in UTF-8, or in
UTF-16 with a byte order mark. A file whose name ends in .gz is unpacked.
Blank lines and lines that begin with # or // are skipped.

  {"event_id": "...", "event_type": "order.paid", "event_version": 1,
   "aggregate_type": "order", "aggregate_id": "4711", "aggregate_version": 3,
   "metadata": {"correlation_id": "..."}, "payload": {"any": "JSON"}}

Number the versions of each aggregate 1, 2, 3: reconciliation reports gaps.
Only payload is required. It keeps its bytes, and null is a tombstone.
For other bytes, use payload_base64. The setting kafka.max_message_bytes limits an event.

It also reads the output of "consume" and "dlq export". These events keep their
ids, so a consumer that has one skips it. To retry one, use "dlq replay".

Events without an event_id need a name for the import, such as --import
credits-march. Their ids are derived from the topic, that name, the content,
and how often that content came before. Under the same name, a file writes
nothing twice, even after a crash or after you add, delete or sort lines.
Under another name, all its events are new. Give each file its own name.
Ids compare byte for byte: case and spaces matter.

A bad line is refused with its number, and nothing of its batch is written.
Later batches continue. The exit code is then 4, or 1 if nothing was written.
Repair or delete the line and publish the whole file again: only the missing
events are written.`,
		Args: command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) error { return a.publish(cmd, f) }),
	}
	cmd.Flags().StringVar(&f.topic, "topic", "", "destination topic (required)")
	cmd.Flags().StringVar(&f.from, "from", "-", "file to read, - = standard input")
	cmd.Flags().StringVar(&f.name, "import", "", "name of this import, which events without an event_id need")
	cmd.Flags().IntVar(&f.batch, "batch", 100, "events a transaction")
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "do everything, then roll every transaction back")
	command.OutputFlags(cmd)
	command.DatabaseFlags(cmd)
	command.StateFlags(cmd)
	return cmd
}

// maxPublishBatch is how many events one transaction may write.
const maxPublishBatch = 10_000

// publishMemory makes the garbage collector work harder before the process outgrows a container of 256 MB.
const publishMemory = 160 << 20

func (a *app) publish(cmd *cobra.Command, f publishFlags) error {
	a.Resume = "Run the same again: nothing is written twice."
	if f.topic == "" {
		return command.Usage(errors.New("--topic is missing"))
	}
	if err := naming.ValidateTopic(f.topic); err != nil {
		return command.Usage(fmt.Errorf("--topic: %w", err))
	}
	if f.batch < 1 || f.batch > maxPublishBatch {
		return command.Usage(fmt.Errorf("--batch %d is not between 1 and %d", f.batch, maxPublishBatch))
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(publishMemory)
	}
	file, err := input.Open(cmd.Context(), f.from, a.Stdin)
	if err != nil {
		return command.Usage(fmt.Errorf("--from: %w", err))
	}
	defer file.Close()
	n := command.Need{Postgres: true, Tables: true}
	return a.WithDatabase(cmd, n, func(ctx context.Context, db *sql.DB, c config.Config, _ *command.Services) error {
		report, err := publish.File(ctx, db, file, publish.Config{
			Schema: c.Schema, Topic: f.topic, Import: f.name, Batch: f.batch, MaxRecordBytes: c.Kafka.MaxMessageBytes,
			DryRun: f.dryRun, Say: a.Say,
		})
		return a.reportPublished(report, f.name, err)
	})
}

// reportPublished prints the report after an error too, because committed batches stay written.
func (a *app) reportPublished(r publish.Report, name string, publishErr error) error {
	err := a.Document(r, func(t table.Writer) {
		t.AppendRows([]table.Row{
			{"read", r.Read}, {"written", r.Written}, {"duplicates", r.Duplicates}, {"skipped", r.Skipped}, {"refused", r.Refusals()},
		})
	})
	if err != nil {
		return errors.Join(publishErr, err)
	}
	for _, refusal := range r.Refused[:min(len(r.Refused), publish.MaxSaid)] {
		a.Say("line %d: %s", refusal.Line, refusal.Error)
	}
	if more := r.Refusals() - publish.MaxSaid; more > 0 {
		a.Say("... and %d more refused lines; --json lists %d", more, len(r.Refused))
	}
	if r.Unnamed > 0 {
		a.Say("%d of the duplicates equal events that version 0.13.0 or older has published, without --import. "+
			"If you are finishing that import, nothing is wrong. If they are new events, give them an event_id and publish them again.", r.Unnamed)
	}
	switch {
	case errors.Is(publishErr, publish.ErrNoName):
		return command.Usage(fmt.Errorf("%w: add --import NAME. Give each file and each scheduled run its own name. "+
			"Use it again only to repeat or finish that import", publishErr))
	case publishErr != nil:
		return fmt.Errorf("%w (run the same again: nothing is written twice)", publishErr)
	case r.Read == 0:
		a.Say("The input has no events, so nothing was written.")
	case r.DryRun:
		a.Say("This was a dry run, so nothing was written.")
	case r.Duplicates == r.Read && r.Unnamed == 0:
		a.Say("The outbox has all these events already, so nothing was written. New events need another event_id or --import.")
	case name != "" && r.Duplicates > r.Unnamed:
		a.Say("%d events were left out as duplicates. If you have used --import %q for another file, they may be new events with equal content. "+
			"Then publish them with an event_id, and give each file its own name.", r.Duplicates-r.Unnamed, name)
	}
	switch {
	case r.Refusals() == 0 && r.Unnamed > 0:
		return fmt.Errorf("%w: check the %d events that were left out", command.ErrConflict, r.Unnamed)
	case r.Refusals() == 0:
		return nil
	}
	err = fmt.Errorf("%d of %d lines refused: fix them and publish the whole file again", r.Refusals(), r.Read)
	if r.Written+r.Duplicates > 0 {
		err = fmt.Errorf("%w: %w", command.ErrPartly, err)
	}
	return err
}
