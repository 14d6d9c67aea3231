// Package cli has the command tree of millrace and the commands for operators. Each file is named after its command.
// Package command has the parts that all commands share, and package trials has demo, lab and bench.
package cli

import (
	"io"
	"os"
	"runtime"
	"slices"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/adopt"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/cmd/app/internal/control"
	"github.com/millrace-go/millrace/cmd/app/internal/dev"
	"github.com/millrace-go/millrace/cmd/app/internal/top"
	"github.com/millrace-go/millrace/cmd/app/internal/trials"
	"github.com/millrace-go/millrace/cmd/app/internal/trials/crash"
)

// Main runs one command and returns its exit code. The first interrupt stops it cleanly, a second one at once.
func Main(args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	if order := os.Getenv(crash.Variable); order != "" {
		return crash.Work(order, stdin, stdout, stderr)
	}
	if guard := os.Getenv(dev.GuardVariable); guard != "" {
		return dev.Launch(guard, args, stderr)
	}
	return main(args, &command.App{Stdin: stdin, Stdout: stdout, Stderr: stderr})
}

func main(args []string, a *command.App) int { return a.Execute(newRoot(&app{a}), args) }

// app lets the commands of this package add methods to command.App.
type app struct{ *command.App }

func newRoot(a *app) *cobra.Command {
	root := &cobra.Command{
		Use:   "millrace",
		Short: "Carries committed events to your handlers, where each takes effect once",
		Long: `Millrace carries events from your PostgreSQL transaction to your handlers, on PostgreSQL alone or through Kafka.

Where to start:
  millrace demo             try it, with nothing else installed
  millrace dev -- COMMAND   run your program with a local PostgreSQL and Kafka
  millrace doctor           check an installation
  millrace top              watch events flow
  millrace outbox stats     find out why events are not sent
  millrace lag              find a consumer that is behind
  millrace dlq groups       find events that a handler gave up, by error
  millrace consumer pause   stop the damage of a bad deploy
  millrace jobs list        find a replay or another job, to stop it
  millrace event search     find the events of an order, also by a text in the payload
  millrace run --help       start, restart or upgrade relays

Flags override the environment (MILLRACE_DATABASE_URL, ...), which overrides the --config file. "millrace config show"
lists all settings. Pass secrets in the environment or in files (MILLRACE_..._FILE).

Exit codes: 0 ok, 1 error, 2 usage or configuration, 3 a check found trouble, 4 partly done, 5 not found, 6 conflict, 7
PostgreSQL or Kafka unreachable, 130 interrupted.`,
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.AddCommand(
		newRun(a), newPublish(a), newConsume(a), newMigrate(a), newOutbox(a), newRelay(a),
		newDLQ(a), newInbox(a), newReconcile(a), newRetention(a), newEvent(a), newLag(a), newDoctor(a), newConfig(a), newVersion(a),
	)
	root.AddCommand(control.Commands{App: a.App, Actor: operator(), WarnIfUnknown: a.warnIfUnknown}.New()...)
	root.AddCommand(newErase(a))
	root.AddCommand(adopt.New(a.App))
	root.AddCommand(trials.New(a.App)...)
	root.AddCommand(top.New(a.App), dev.New(a.App, a.serveConsole))
	groupByTask(root)
	return root
}

// tasks are the headings of the help, as in docs/reference/commands.md.
var tasks = []struct {
	title    string
	commands []string
}{
	{"Install and run", []string{"run", "dev", "migrate", "doctor", "config", "version"}},
	{"Watch and find", []string{"top", "relay", "lag", "event", "consume", "audit"}},
	{"Outbox", []string{"publish", "outbox", "timers", "carrier", "broker"}},
	{"Consumers", []string{"dlq", "consumer", "calls", "inbox", "jobs"}},
	{"Reconcile, delete and erase", []string{"reconcile", "retention", "erase"}},
	{"Move from Watermill", []string{"adopt"}},
	{"Try and measure", []string{"demo", "lab", "bench"}},
}

func groupByTask(root *cobra.Command) {
	for _, task := range tasks {
		root.AddGroup(&cobra.Group{ID: task.title, Title: task.title + ":"})
		for _, cmd := range root.Commands() {
			if slices.Contains(task.commands, cmd.Name()) {
				cmd.GroupID = task.title
			}
		}
	}
	root.SetHelpCommandGroupID(tasks[0].title)
	root.SetCompletionCommandGroupID(tasks[0].title)
}

type versionReport struct {
	Version  string `json:"version"`
	Revision string `json:"revision"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func newVersion(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Args:  command.NoArgs,
		RunE: a.Run(func(*cobra.Command, []string) error {
			r := versionReport{Version: command.Version(), Revision: command.Revision(), Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
			return a.Document(r, func(t table.Writer) {
				t.AppendRows([]table.Row{{"millrace", r.Version}, {"revision", r.Revision}, {"go", r.Go}, {"platform", r.Platform}})
			})
		}),
	}
	command.OutputFlags(cmd)
	return cmd
}
