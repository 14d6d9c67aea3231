// Package command has the parts that every millrace command needs: flags and settings, connections to PostgreSQL and Kafka,
// output, interrupts and exit codes. Results go to stdout, and messages for the user go to stderr.
package command

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"os"
	"slices"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/millrace-go/millrace/cmd/app/internal/input"
	"github.com/millrace-go/millrace/cmd/app/internal/trials/demo"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/tools/service"
)

// App is the state that all commands share: the streams, the common flags and the message for an interrupt.
type App struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer

	Output     string // table, json or jsonl
	ConfigFile string
	StateDir   string
	kafkaKind  string
	kafkaGiven bool             // --kafka was on the command line
	settings   []config.Setting // as Load has read them
	overruled  bool             // the database or the command has refuted the setting broker=postgres

	begun  bool   // the command's own code has started; earlier errors are usage errors
	Resume string // what to say after an interrupt
	Serves bool   // a signal is the normal end of the command, and a failure during shutdown is an error

	// IDsToChange are the events that the command is asked to change. If it fails, WithDatabase looks for short ids among them.
	IDsToChange []string

	// DefaultLog makes Logger use slog's default logger, whose lines look like those of a user's program on the same terminal.
	DefaultLog bool

	progressOnce sync.Once
	progress     *Progress

	// Tamper lets a test change the demo's evidence before it is judged.
	Tamper func(*demo.Evidence)
}

// Run returns a RunE function that reads the common flags and then calls f.
func (a *App) Run(f func(cmd *cobra.Command, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		a.begun = true
		if err := a.readFlags(cmd); err != nil {
			return err
		}
		return f(cmd, args)
	}
}

// Say writes one line for the user to stderr.
func (a *App) Say(format string, args ...any) {
	a.Progress().Say(format, args...)
}

// configFlags maps the name of a flag to the key of its setting.
var configFlags = map[string]string{
	"database-url": "database_url", "schema": "schema", "broker": "broker", "kafka-brokers": "kafka.brokers",
	"log-level": "log.level", "log-format": "log.format", "listen": "listen", "console-listen": "console.listen",
}

// Load reads the configuration for a command.
func (a *App) Load(cmd *cobra.Command) (config.Config, []config.Setting, error) {
	sources := config.Sources{File: a.ConfigFile, Flags: map[string]string{}, FlagNames: map[string]string{}}
	for flag, key := range configFlags {
		if f := cmd.Flags().Lookup(flag); f != nil && f.Changed {
			sources.Flags[key], sources.FlagNames[key] = f.Value.String(), flag
			if parsed, err := url.Parse(f.Value.String()); flag == "database-url" && err == nil && hasPassword(parsed) {
				a.Say("warning: other users can see a password in --database-url. Use MILLRACE_DATABASE_URL or MILLRACE_DATABASE_URL_FILE.")
			}
		}
	}
	type loaded struct {
		config   config.Config
		settings []config.Setting
	}
	result, err := input.Await(cmd.Context(), func() (l loaded, err error) { // a file may be a pipe that stays silent
		l.config, l.settings, err = config.Load(sources)
		return l, err
	})
	c, settings := result.config, result.settings
	a.settings = settings
	for _, setting := range settings {
		if setting.Warning != "" {
			a.Say("%s: %s", setting.Key, setting.Warning)
		}
	}
	return c, settings, err
}

// Given reports whether the user gave a setting to Load, even with the value of its default.
func (a *App) Given(key string) bool {
	return slices.ContainsFunc(a.settings, func(s config.Setting) bool { return s.Key == key && s.Source != "default" })
}

func hasPassword(u *url.URL) bool {
	_, given := u.User.Password()
	return given || u.Query().Has("password")
}

// Logger returns a logger that writes to stderr.
func (a *App) Logger(c config.Log) watermill.LoggerAdapter {
	if a.DefaultLog {
		return watermill.NewSlogLogger(slog.Default())
	}
	return NewLogger(a.Progress(), c)
}

// NewLogger returns a logger that writes to w, with the level and format of c.
func NewLogger(w io.Writer, c config.Log) watermill.LoggerAdapter {
	level := map[string]slog.Level{
		"error": slog.LevelError, "warn": slog.LevelWarn, "info": slog.LevelInfo, "debug": slog.LevelDebug,
		"trace": watermill.LevelTrace,
	}[c.Level]
	options := &slog.HandlerOptions{Level: level}
	var handler slog.Handler = slog.NewTextHandler(w, options)
	if c.Format == "json" {
		handler = slog.NewJSONHandler(JSONWriter{w}, options)
	}
	return watermill.NewSlogLogger(slog.New(handler))
}

// OutputFlags adds --output and --json.
func OutputFlags(cmd *cobra.Command) {
	cmd.Flags().StringP("output", "o", OutputTable, "table, json or jsonl")
	cmd.Flags().Bool("json", false, "the same as --output json")
}

// SettingsFlags adds --config. Every command that reads the configuration needs it.
func SettingsFlags(cmd *cobra.Command) {
	cmd.Flags().String("config", "", "configuration file (MILLRACE_CONFIG)")
}

// LogFlags adds --log-level and --log-format.
func LogFlags(cmd *cobra.Command) {
	cmd.Flags().String("log-level", "", "error, warn, info, debug or trace (MILLRACE_LOG_LEVEL)")
	cmd.Flags().String("log-format", "", "text or json (MILLRACE_LOG_FORMAT)")
}

// DatabaseFlags adds --config, --database-url and --schema.
func DatabaseFlags(cmd *cobra.Command) {
	SettingsFlags(cmd)
	cmd.Flags().String("database-url", "", "PostgreSQL, postgres://user@host:port/database (MILLRACE_DATABASE_URL)")
	cmd.Flags().String("schema", "", "schema of the tables (MILLRACE_SCHEMA), default millrace")
}

// BrokerFlags adds --broker and --kafka-brokers.
func BrokerFlags(cmd *cobra.Command) {
	cmd.Flags().String("broker", "", "kafka, postgres or other (MILLRACE_BROKER), default kafka")
	cmd.Flags().String("kafka-brokers", "", "Kafka brokers, host:port,host:port (MILLRACE_KAFKA_BROKERS)")
}

// KafkaFlags adds BrokerFlags and --kafka. The default of --kafka is kind.
func KafkaFlags(cmd *cobra.Command, kind string) {
	BrokerFlags(cmd)
	cmd.Flags().String("kafka", kind, "broker to start without --kafka-brokers: embedded or real")
}

// StateFlags adds --state-dir to a command that starts services only if the flag is given.
func StateFlags(cmd *cobra.Command) {
	cmd.Flags().String("state-dir", "", "work on the services and data that \"dev\" or \"demo --keep\" keeps in this directory")
}

// OwnStateFlags adds --state-dir, with a default, to a command that starts missing services itself.
func OwnStateFlags(cmd *cobra.Command) {
	cmd.Flags().String("state-dir", service.DefaultStateDir(), "directory for the data of local PostgreSQL and Kafka")
}

// checkGiven refuses a flag with an empty value, which often comes from an unset shell variable. An empty filter would select every
// event.
func checkGiven(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		_, setting := configFlags[f.Name] // empty is as good as absent
		value := f.Value.String()
		if setting || f.Annotations[MayBeEmpty] != nil || value != "" && value != "[]" && (f.Name != "older-than" || value != "0s") {
			return
		}
		err = errors.Join(err, Usage(fmt.Errorf("--%s is empty: give it a value, or remove the flag", f.Name)))
	})
	return err
}

// MayBeEmpty is the annotation for a flag whose empty value has a meaning.
const MayBeEmpty = "may be empty"

// readFlags checks the common flags that the command has, and stores their values.
func (a *App) readFlags(cmd *cobra.Command) error {
	if err := checkGiven(cmd); err != nil {
		return err
	}
	value := func(name string) string {
		if f := cmd.Flags().Lookup(name); f != nil {
			return f.Value.String()
		}
		return ""
	}
	a.ConfigFile, a.StateDir, a.kafkaKind, a.Output = value("config"), value("state-dir"), value("kafka"), value("output")
	a.kafkaGiven = cmd.Flags().Changed("kafka")
	if a.ConfigFile == "" {
		a.ConfigFile = os.Getenv(config.Prefix + "CONFIG")
	}
	if value("json") == "true" {
		if cmd.Flags().Changed("output") && a.Output != outputJSON {
			return Usage(fmt.Errorf("use either --json or --output %s", a.Output))
		}
		a.Output = outputJSON
	}
	switch a.Output {
	case "", OutputTable, outputJSON, OutputJSONLines:
		return nil
	default:
		return Usage(fmt.Errorf("--output %q is unknown: use table, json or jsonl", a.Output))
	}
}
