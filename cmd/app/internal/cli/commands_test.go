package cli_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCommandsAreThoseThatAreDocumented(t *testing.T) {
	t.Parallel()
	// below asks the shell's completion, which prints a name, a tab and a description for each command.
	below := func(parent ...string) (names []string) {
		done := run(t, command(t, millrace, nil, append(append([]string{"__complete"}, parent...), "")...))
		for line := range strings.Lines(done.stdout) {
			if name, _, ok := strings.Cut(line, "\t"); ok && name != "help" {
				names = append(names, strings.Join(append(parent, name), " "))
			}
		}
		return names
	}
	commands := []string{"lab"} // it runs by itself, and also has a command below it
	for _, name := range below() {
		if children := below(name); len(children) > 0 && name != "completion" {
			commands = append(commands, children...)
		} else {
			commands = append(commands, name)
		}
	}

	var documented []string
	for _, table := range strings.Split(file(t, "docs/reference/commands.md"), "| Command | Purpose |\n")[1:] {
		rows, _, _ := strings.Cut(table, "\n\n")
		for _, row := range regexp.MustCompile("(?m)^\\| `([a-z -]+)` \\| \\S").FindAllStringSubmatch(rows, -1) {
			documented = append(documented, row[1])
		}
	}
	require.ElementsMatch(t, commands, documented)
}

func TestHelpGroupsTheCommandsAsTheirPageDoes(t *testing.T) {
	t.Parallel()
	help, page := run(t, command(t, millrace, nil, "--help")).stdout, file(t, "docs/reference/commands.md")
	groups := regexp.MustCompile(`(?m)^(.+):\n((?:  [a-z]+  .+\n)+)`).FindAllStringSubmatch(help, -1)
	require.NotEmpty(t, groups, help)
	for _, group := range groups {
		_, section, found := strings.Cut(page, "\n## "+group[1]+"\n")
		require.True(t, found, "the page has no section %q", group[1])
		section, _, _ = strings.Cut(section, "\n## ")
		for line := range strings.Lines(group[2]) {
			if name := strings.Fields(line)[0]; name != "help" {
				require.Regexp(t, "\n\\| `"+name+"[ `]", section)
			}
		}
	}
}

func TestALongHelpGroupsItsFlags(t *testing.T) {
	t.Parallel()
	help := run(t, command(t, millrace, nil, "dlq", "replay", "--help")).stdout
	for heading, flag := range map[string]string{
		"Flags": "rate", "Filters": "tenant", "Preview and audit": "dry-run", "Connection": "database-url", "Output": "json",
	} {
		require.Regexp(t, "\n"+heading+":\n( .*\n)* +--"+flag+" ", help)
	}
	for line := range strings.Lines(run(t, command(t, millrace, nil, "__complete", "dlq", "replay", "--")).stdout) {
		if flag, _, ok := strings.Cut(line, "\t"); ok {
			require.Len(t, regexp.MustCompile("(?m)^  (-., |    )"+flag+" ").FindAllString(help, -1), 1, flag)
		}
	}
	require.NotContains(t, run(t, command(t, millrace, nil, "dlq", "show", "--help")).stdout, "Connection:", "a short list stays whole")
}
