package command

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// manyFlags is the least number of flags that a command's help puts under headings.
const manyFlags = 15

// The headings of flags.
const (
	ownFlags        = "Flags"
	filterFlags     = "Filters"
	previewFlags    = "Preview and audit"
	connectionFlags = "Connection"
	outputFlags     = "Output"
)

// isFilter is the annotation for a flag that narrows what a command selects.
const isFilter = "filter"

// MarkFilters puts flags under the heading of filters. Call it after they are defined.
func MarkFilters(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		if err := flags.SetAnnotation(name, isFilter, []string{"true"}); err != nil {
			panic(err) // only an undefined flag causes an error
		}
	}
}

func headingOf(f *pflag.Flag) string {
	switch {
	case slices.Contains([]string{"dry-run", "confirm", "as-of", "yes", "reason", "actor"}, f.Name):
		return previewFlags
	case slices.Contains([]string{"config", "database-url", "schema", "broker", "kafka", "kafka-brokers", "state-dir"}, f.Name):
		return connectionFlags
	case slices.Contains([]string{"output", "json", "log-level", "log-format", "help"}, f.Name):
		return outputFlags
	case f.Annotations[isFilter] != nil:
		return filterFlags
	}
	return ownFlags
}

// groupedUsage returns cobra's usage text. If the command has many flags, it puts them under headings.
func groupedUsage(cmd *cobra.Command) string {
	// cobra adds --help after readAsTyped has run. Without typedValue, pflag prints "[=true|false]" after this flag only.
	if help := cmd.Flags().Lookup("help"); help != nil {
		help.Value = typedValue{Value: help.Value}
	}
	groups := map[string]*pflag.FlagSet{}
	count := 0
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		heading := headingOf(f)
		if groups[heading] == nil {
			groups[heading] = pflag.NewFlagSet(heading, pflag.ContinueOnError)
		}
		groups[heading].AddFlag(f)
		count++
	})
	if count < manyFlags {
		return cmd.UsageString()
	}
	var sections []string
	for _, heading := range []string{ownFlags, filterFlags, previewFlags, connectionFlags, outputFlags} {
		if flags := groups[heading]; flags != nil {
			sections = append(sections, heading+":\n"+flags.FlagUsages())
		}
	}
	return strings.Replace(cmd.UsageString(), "Flags:\n"+cmd.LocalFlags().FlagUsages(), strings.Join(sections, "\n"), 1)
}
