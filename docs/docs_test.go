package docs_test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	repository = os.DirFS("..")

	fenced    = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```$")
	namedTest = regexp.MustCompile("(?:`([a-z/]+)`:? `|`|-run )((?:Test|Example|Fuzz|Benchmark)[A-Z]\\w+)")
	namedFile = regexp.MustCompile("`([a-z0-9][\\w/*-]*\\.(?:go|sql|pml|sh|md))`")
)

// A snippet compiles if a compiled file has the same lines. Comments do not count: their lines start with slashes.
func TestEverySnippetIsAnExcerptOfAGoFile(t *testing.T) {
	var sources []string
	for name, source := range read(t, ".go") {
		if strings.Contains(name, "example") || strings.HasPrefix(name, "integration/move/") {
			sources = append(sources, unindented(source))
		}
	}
	snippets := 0
	for page, text := range read(t, ".md") {
		for _, block := range fenced.FindAllStringSubmatch(text, -1) {
			if block[1] != "go" {
				continue
			}
			snippets++
			snippet := unindented(block[2])
			found := slices.ContainsFunc(sources, func(source string) bool { return strings.Contains(source, snippet) })
			assert.True(t, found, "%s: no example has these lines, add them to examples/guides:\n%s", page, block[2])
		}
	}
	require.Positive(t, snippets)
}

// A page may put the test's folder in front of its name. The test then has to be in that folder.
func TestEveryNamedTestExists(t *testing.T) {
	folders := map[string][]string{}
	for file, source := range read(t, "_test.go") {
		for _, function := range strings.Split(source, "\nfunc ")[1:] {
			name, _, _ := strings.Cut(function, "(")
			folders[name] = append(folders[name], path.Dir(file))
		}
	}
	names := 0
	for page, text := range read(t, ".md") {
		for _, found := range namedTest.FindAllStringSubmatch(text, -1) {
			names++
			folder, name := found[1], found[2]
			if len(folders[name]) == 0 || folder != "" && !slices.Contains(folders[name], folder) {
				t.Errorf("%s: there is no test %s", page, path.Join(folder, name))
			}
		}
	}
	require.Positive(t, names)
}

// A page may name a file by the end of its path, and may use * in it.
func TestEveryNamedFileExists(t *testing.T) {
	all := "/" + strings.Join(files(t), "\n/") + "\n"
	names := 0
	for page, text := range read(t, ".md") {
		for _, found := range namedFile.FindAllStringSubmatch(text, -1) {
			names++
			pattern := strings.ReplaceAll(regexp.QuoteMeta(found[1]), `\*`, `[^/\n]*`)
			if !regexp.MustCompile("/" + pattern + "\n").MatchString(all) {
				t.Errorf("%s: there is no file %s", page, found[1])
			}
		}
	}
	require.Positive(t, names)
}

func TestEveryFailureNamesATest(t *testing.T) {
	_, rows, found := strings.Cut(read(t, ".md")["integration/README.md"], "|---|---|\n")
	require.True(t, found)
	for row := range strings.Lines(rows) {
		if strings.HasPrefix(row, "| ") && !strings.HasPrefix(row, "| Fault |") {
			assert.Regexp(t, namedTest, row)
		}
	}
}

// files lists the repository without hidden folders and test data.
func files(t *testing.T) (names []string) {
	t.Helper()
	require.NoError(t, fs.WalkDir(repository, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case !entry.IsDir():
			names = append(names, name)
		case name != "." && strings.HasPrefix(entry.Name(), "."), entry.Name() == "testdata":
			return fs.SkipDir
		}
		return nil
	}))
	return names
}

// read returns the text of each file whose name has one of the suffixes.
func read(t *testing.T, suffixes ...string) map[string]string {
	t.Helper()
	texts := map[string]string{}
	for _, name := range files(t) {
		if slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(name, suffix) }) {
			text, err := fs.ReadFile(repository, name)
			require.NoError(t, err)
			texts[name] = string(text)
		}
	}
	return texts
}

// unindented starts with a line break, so that a snippet matches whole lines only.
func unindented(code string) string {
	var lines strings.Builder
	lines.WriteByte('\n')
	for line := range strings.Lines(code) {
		lines.WriteString(strings.Join(strings.Fields(line), " ") + "\n")
	}
	return lines.String()
}

func TestEachGuaranteeHasATestWithTheSetUpOfTheReadme(t *testing.T) {
	marked := regexp.MustCompile(`func (Test\w+)\(t \*testing.T\) \{\n(?:\tt.Parallel\(\)\n)?\ttestkit.AsInReadme`)
	var names []string
	for _, text := range read(t, "_test.go") {
		for _, test := range marked.FindAllStringSubmatch(text, -1) {
			names = append(names, test[1])
		}
	}
	rows := regexp.MustCompile(`(?m)^\| \*\*.*`).FindAllString(read(t, "guarantees.md")["integration/guarantees.md"], -1)
	require.NotEmpty(t, rows)
	for _, row := range rows {
		named := slices.ContainsFunc(names, func(name string) bool { return strings.Contains(row, "`"+name+"`") })
		assert.True(t, named || strings.Contains(row, "TLS and logins"), "call testkit.AsInReadme in one of these tests: %s", row)
	}
}

func TestEachGuaranteeHasARowOfTests(t *testing.T) {
	pages, name := read(t, "guarantees.md"), regexp.MustCompile(`(?m)^[-|] \*\*(.+?)\*\*`)
	address := regexp.MustCompile(`\[|\]\(.*?\)`)
	names := func(page string) (all []string) {
		for _, found := range name.FindAllStringSubmatch(page, -1) {
			all = append(all, address.ReplaceAllString(found[1], ""))
		}
		return all
	}
	tested, _, _ := strings.Cut(pages["integration/guarantees.md"], "\n## On PostgreSQL alone")
	require.NotEmpty(t, names(tested))
	assert.Equal(t, names(pages["docs/reference/guarantees.md"]), names(tested))
}

func TestTheGateSkipsOnlyLongTestsThatNoGuaranteeNames(t *testing.T) {
	list, err := fs.ReadFile(repository, ".ci/long-tests")
	require.NoError(t, err)
	guarantees, sources := read(t, "guarantees.md")["integration/guarantees.md"], read(t, "_test.go")
	lines := regexp.MustCompile(`(?m)^([^#\s]+) (\S+)`).FindAllStringSubmatch(string(list), -1)
	require.NotEmpty(t, lines)
	for _, line := range lines {
		folder, test := line[1], line[2]
		var found []string
		for name, text := range sources {
			if strings.HasPrefix(text, "//go:build gate") && strings.Contains(text, "func "+test+"(") {
				found = append(found, path.Dir(name))
			}
		}
		assert.Equal(t, []string{folder}, found, "the folders in which %s has the tag gate", test)
		assert.NotContains(t, guarantees, "`"+test+"`", "%s checks a guarantee", test)
	}
}
