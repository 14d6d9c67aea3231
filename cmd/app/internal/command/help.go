package command

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/millrace-go/millrace/internal/format/suggest"
)

// helpLabel matches the start of an indented help line, up to the gap before its description.
var helpLabel = regexp.MustCompile(`^ +(\S.*?  +)?`)

// exitCodeItem matches the start of an item in a list of exit codes. Each item gets its own line.
var exitCodeItem = regexp.MustCompile(`(?:(:)|,) (\d+ )`)

// showHelp prints the help in the width of the terminal. It fills each paragraph that has no indented line.
func showHelp(cmd *cobra.Command, _ []string) {
	width := widthOf(cmd.OutOrStdout())
	paragraphs := strings.Split(cmp.Or(cmd.Long, cmd.Short), "\n\n")
	for n, p := range paragraphs {
		if !strings.Contains("\n"+p, "\n ") && !strings.Contains(p, "\t") {
			p = strings.ReplaceAll(p, "\n", " ")
			if strings.HasPrefix(p, "Exit codes: ") {
				p = exitCodeItem.ReplaceAllString(p, "$1\n$2")
			}
			paragraphs[n] = wrap(p, min(cmp.Or(width, defaultWidth), defaultWidth))
		}
	}
	for line := range strings.Lines(strings.Join(append(paragraphs, groupedUsage(cmd)), "\n\n")) {
		label := helpLabel.FindString(line)
		cmd.Println(hang(label, strings.TrimSuffix(line[len(label):], "\n"), width))
	}
}

// DidYouMean returns a sentence with the nearest name, to append to a sentence. It returns "" if no name is close.
func DidYouMean(word string, names []string) string {
	if nearest := suggest.Nearest(word, names); nearest != "" {
		return fmt.Sprintf(" Did you mean %q?", nearest)
	}
	return ""
}

// below returns all commands below a group, at any depth.
func below(group *cobra.Command) (all []*cobra.Command) {
	for _, cmd := range group.Commands() {
		all = append(append(all, cmd), below(cmd)...)
	}
	return all
}

// synonyms maps words from other tools to the commands that do their job here.
var synonyms = map[string][]string{
	"ls": {"list", "runs"}, "list": {"search", "runs", "status"}, "find": {"search", "list"},
	"get": {"show", "trace"}, "describe": {"show", "trace"}, "show": {"trace", "report"},
	"status": {"stats", "groups", "report"}, "stats": {"status", "groups"},
	"retry": {"replay"}, "redrive": {"replay"}, "replay": {"retry"}, "edit": {"correct"}, "fix": {"correct", "repair", "edit"},
	"delete": {"discard", "purge"}, "rm": {"discard"}, "unpause": {"resume"}, "upgrade": {"up"}, "check": {"doctor", "validate"},
	"start": {"run"}, "serve": {"run"}, "produce": {"publish"}, "tail": {"consume"},
}

// unknownCommand suggests commands with a similar name or meaning: first from the group, then from anywhere.
func unknownCommand(group *cobra.Command, args []string) error {
	message := fmt.Sprintf("unknown command %q for %q.", args[0], group.CommandPath())
	if args[0] == "console" { // a role, whose nearest command would be "consume"
		return errors.New(message + try([]string{group.Root().Name() + " run --roles console"}))
	}
	for _, commands := range [][]*cobra.Command{group.Commands(), group.Root().Commands(), below(group.Root())} {
		var meant []string
		nearest := suggest.Nearest(args[0], commandNames(commands))
		for _, cmd := range commands {
			// A name that exists elsewhere is no typing mistake: "replay" does not mean "relay".
			misspelt := cmd.Name() == nearest && !slices.Contains(commandNames(below(group.Root())), args[0])
			if misspelt || cmd.Name() == args[0] || slices.Contains(synonyms[args[0]], cmd.Name()) {
				meant = append(meant, cmd.CommandPath())
			}
		}
		if len(meant) > 0 {
			return errors.New(message + try(meant))
		}
	}
	return fmt.Errorf("%s The commands are %s.", message, strings.Join(commandNames(group.Commands()), ", "))
}

func commandNames(commands []*cobra.Command) (names []string) {
	for _, cmd := range commands {
		names = append(names, cmd.Name())
	}
	return names
}

func try(lines []string) string {
	if len(lines) == 0 {
		return ""
	}
	return " Try:\n  " + strings.Join(lines, "\n  ")
}

// nearestFlag adds the nearest flag to the error for an unknown one.
func nearestFlag(cmd *cobra.Command, err error) error {
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return err
	}
	word := "--" + cmp.Or(unknown.GetSpecifiedShortnames(), unknown.GetSpecifiedName())
	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) { names = append(names, "--"+f.Name) })
	if n := slices.IndexFunc(names, func(name string) bool { return strings.Contains(name+"-", word[1:]+"-") }); n >= 0 {
		word = names[n] // a part of the name, such as --brokers
	}
	return fmt.Errorf("%w.%s", err, DidYouMean(word, names))
}

// NoArgs refuses arguments. It suggests the flags and the neighbouring commands that would take the argument.
func NoArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	var meant []string
	for _, name := range []string{"aggregate", "contains", "uuid", "consumer", "topic", "group", "from", "archive", "case", "roles", "run"} {
		if f := cmd.Flags().Lookup(name); f != nil && !f.Changed {
			meant = append(meant, fmt.Sprintf("%s --%s %s", cmd.CommandPath(), name, args[0]))
		}
	}
	for _, other := range cmd.Parent().Commands() {
		if strings.HasSuffix(other.Use, " EVENT_ID") {
			meant = append(meant, other.CommandPath()+" "+args[0])
		}
	}
	if nearest := suggest.Nearest(args[0], commandNames(cmd.Commands())); nearest != "" {
		meant = []string{cmd.CommandPath() + " " + nearest}
	}
	return fmt.Errorf("%q takes only flags, but got %q.%s", cmd.CommandPath(), args[0], try(meant))
}

// ExactArgs requires n arguments. Its error shows what the arguments are.
func ExactArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < n:
			return fmt.Errorf("an argument is missing. Use:\n  %s", cmd.UseLine())
		case len(args) > n:
			return fmt.Errorf("unexpected argument %q. Put quotes around a value with spaces. Use:\n  %s", args[n], cmd.UseLine())
		}
		return nil
	}
}
