package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
)

func newConfig(a *app) *cobra.Command {
	return command.Group("config", "Show and check the configuration", newConfigShow(a), newConfigValidate(a))
}

type configReport struct {
	Settings []config.Setting `json:"settings"`
}

func newConfigShow(a *app) *cobra.Command {
	var defaults bool
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Show every setting, its value and where that comes from; secrets are not shown",
		Args:  command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) error {
			if defaults {
				return a.showDefaults()
			}
			_, settings, problems := a.Load(cmd)
			err := a.Document(configReport{Settings: settings}, func(t table.Writer) {
				t.AppendHeader(table.Row{"key", "value", "source"})
				for _, s := range settings {
					t.AppendRow(table.Row{s.Key, fmt.Sprint(s.Value), s.Source})
				}
			})
			return errors.Join(problems, err)
		}),
	}
	cmd.Flags().BoolVar(&defaults, "defaults", false, "print the defaults as a configuration file to start from")
	a.configCommandFlags(cmd)
	return cmd
}

// showDefaults prints every setting as YAML. A setting without a default is a comment, which keeps secrets out of the file.
func (a *app) showDefaults() error {
	_, settings, err := config.Load(config.Sources{Environment: []string{}})
	if err != nil {
		return err
	}
	if a.Output != command.OutputTable {
		return a.Document(configReport{Settings: settings}, nil)
	}
	var sample strings.Builder
	sample.WriteString("# The defaults of millrace. Name this file in --config or MILLRACE_CONFIG.\n" +
		"# Give passwords in the environment, never in this file.\n")
	previous := ""
	for _, s := range settings {
		value, err := json.Marshal(s.Value)
		if err != nil {
			return err
		}
		if section, _, _ := strings.Cut(s.Key, "."); section != previous {
			sample.WriteString("\n")
			previous = section
		}
		if s.Value == "" {
			sample.WriteString("# ")
		}
		fmt.Fprintf(&sample, "%s: %s # %s\n", s.Key, value, config.Prefix+strings.ToUpper(strings.ReplaceAll(s.Key, ".", "_")))
	}
	_, err = io.WriteString(a.Stdout, sample.String())
	return err
}

type validateReport struct {
	Valid    bool             `json:"valid"`
	Problems []config.Problem `json:"problems"`
}

func newConfigValidate(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "validate",
		Short: "Check the configuration; everything that is wrong is listed, and the exit code is 2 then",
		Args:  command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) error {
			_, _, err := a.Load(cmd)
			report := validateReport{Valid: err == nil, Problems: []config.Problem{}}
			if problems, ok := errors.AsType[config.Problems](err); ok {
				report.Problems = append(report.Problems, problems...)
			}
			return errors.Join(err, a.Document(report, func(t table.Writer) {
				if report.Valid {
					t.AppendRow(table.Row{"the configuration is valid"})
					return
				}
				t.AppendHeader(table.Row{"key", "source", "what to do"})
				for _, p := range report.Problems {
					t.AppendRow(table.Row{p.Key, p.Source, p.Remedy})
				}
			}))
		}),
	}
	a.configCommandFlags(cmd)
	return cmd
}

// configCommandFlags offers every setting that some command has a flag for.
func (a *app) configCommandFlags(cmd *cobra.Command) {
	command.OutputFlags(cmd)
	command.DatabaseFlags(cmd)
	command.LogFlags(cmd)
	command.BrokerFlags(cmd)
	cmd.Flags().String("listen", "", "address of health and metrics (MILLRACE_LISTEN)")
}
