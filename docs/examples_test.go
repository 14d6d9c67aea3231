package docs_test

import (
	"cmp"
	"go/doc"
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The documentation shows an example as a whole program only if the example's file has everything that it uses.
func TestAUserCanCopyTheExamples(t *testing.T) {
	packages := []string{"pipeline", "handlers", "outbox", "middleware", "millracetest"}
	var introduced []string
	for name, source := range read(t, "_test.go") {
		// A test with a build tag injects faults, for which it needs the repository's own servers.
		copied := strings.Contains(source, "\nfunc Example") || strings.HasPrefix(name, "examples/") && !strings.Contains(source, "//go:build")
		if !copied || strings.Contains(name, "internal/") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.ParseComments)
		require.NoError(t, err)
		for _, imported := range file.Imports {
			assert.NotContains(t, imported.Path.Value, "/internal/", "%s: a user cannot import this package", name)
		}
		for _, example := range doc.Examples(file) {
			assert.NotNil(t, example.Play, "%s: Example%s uses a name from another file", name, example.Name)
			if example.Name == "" {
				introduced = append(introduced, path.Dir(name))
			}
		}
	}
	assert.Subset(t, introduced, packages, "each package begins with an example of the whole way")
}

// A function is looked for as package.Name, and a method on a variable with its type's name, as in tracer.Name.
func TestNoPageOrExampleUsesADeprecatedCall(t *testing.T) {
	marked := regexp.MustCompile(`// Deprecated: .*\n(?://.*\n)*func (?:\(\w+ \*?(\w+)\) )?(\w+)`)
	texts := read(t, ".md", ".go")
	delete(texts, "CHANGELOG.md")
	var calls []string
	for name, text := range texts {
		for _, found := range marked.FindAllStringSubmatch(text, -1) {
			calls = append(calls, cmp.Or(strings.ToLower(found[1]), path.Base(path.Dir(name)))+"."+found[2])
		}
	}
	require.NotEmpty(t, calls)
	for name, text := range texts {
		if path.Ext(name) == ".md" || path.Base(name) == "doc.go" || strings.Contains(name, "example") {
			for _, call := range calls {
				assert.Zero(t, strings.Count(text, call), "%s uses %s", name, call)
			}
		}
	}
}
