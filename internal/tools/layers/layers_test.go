package layers_test

import (
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const module = "github.com/millrace-go/millrace"

var repository = os.DirFS("../../..")

func TestImportsFollowTheRules(t *testing.T) {
	imports := readImports(t)
	require.Contains(t, imports["./outbox"], "./event")
	for _, violation := range imports.violations() {
		t.Error(violation)
	}
}

// A ban would forbid nothing after its folder was renamed.
func TestBansNameFoldersThatExist(t *testing.T) {
	for _, b := range bans {
		for _, name := range strings.Fields(b.in + " " + b.never) {
			if strings.HasPrefix(name, "./") {
				_, err := fs.Stat(repository, path.Clean(name))
				assert.NoError(t, err, b.why)
			}
		}
	}
}

// These three packages make a whole service on PostgreSQL alone.
func TestAServiceOnPostgresBuildsNoKafkaClient(t *testing.T) {
	imports := readImports(t)
	for _, name := range []string{"./router", "./outbox/pgbroker", "./pgxtx"} {
		require.NotEmpty(t, imports[name], name)
		for _, reached := range imports.reached(name, true) {
			assert.False(t, under(reached, kafkaClients), "%s depends on %s", name, reached)
		}
	}
}

func TestWrongImportsAreFound(t *testing.T) {
	for _, c := range []struct {
		imports graph
		want    string
	}{
		{graph{"./event": {"./internal/new"}}, "does not lie below"},
		{graph{"./inbox": {"./outbox"}}, "does not lie below"},
		{graph{"./inbox/internal/new": {"./internal/delivery"}}, "does not lie below"},
		{graph{"./internal/delivery": {"./middleware"}}, "does not lie below"},
		{graph{"./internal/new": {"./inbox"}}, "does not lie below"},
		{graph{"./internal/delivery": {"./internal/delivery/atleastonce"}}, "does not lie below"},
		{graph{"./internal/delivery/transactional": {"./internal/delivery/atleastonce"}}, "does not lie below"},
		{graph{"./pipeline": {"./console"}}, "does not lie below"},
		{graph{"./pipeline": {"./internal/admin/new"}}, "does not lie below"},
		{graph{"./new": nil}, "has no layer"},
		{graph{"./pipeline": {"./internal/tools/service"}}, "starts no service"},
		{graph{"./kafka": {"github.com/twmb/franz-go/pkg/kfake"}}, "starts no service"},
		{graph{"./internal/new": {"github.com/fergusstrange/embedded-postgres"}}, "starts no service"},
		{graph{"./ledger": {"github.com/spf13/cobra"}}, "plain values"},
		{graph{"./ledger": {"log/slog"}}, "LoggerAdapter"},
		{graph{"./console": {"github.com/spf13/cobra"}}, "only cmd/app"},
		{graph{"./inbox": {"./internal/new"}, "./internal/new": {"github.com/twmb/franz-go/pkg/kgo"}}, "another broker"},
		{graph{"./outbox/internal/engine": {"net/http"}}, "no I/O"},
		{graph{"./lab": {"./event", "./inbox"}}, "trusts nothing"},
		{graph{"./cmd/app/internal/trials/crash": {"./internal/new"}}, "public packages"},
		{graph{"./otel": {"./internal/new"}}, "apart from the root module"},
	} {
		if found := c.imports.violations(); assert.Len(t, found, 1, "%v", c.imports) {
			assert.Contains(t, found[0], c.want)
		}
	}
}

// ban forbids some packages some imports. Each list has paths with spaces between them, and a path includes all that lies under it.
type ban struct {
	why        string
	in, except string // the importing packages
	never, but string // the imported packages
	indirectly bool   // also through other packages of the repository
}

// graph has the imports of each package, without those of its tests. The repository's own packages begin with "./".
type graph map[string][]string

// readImports parses the files itself, because "go list" sees only one module and one set of build tags.
func readImports(t *testing.T) graph {
	t.Helper()
	g := graph{}
	require.NoError(t, fs.WalkDir(repository, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && (strings.HasPrefix(entry.Name(), ".") || entry.Name() == "testdata"):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		source, err := fs.ReadFile(repository, name)
		require.NoError(t, err)
		file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.ImportsOnly)
		require.NoError(t, err)
		from := "./" + path.Dir(name)
		imports := g[from]
		for _, spec := range file.Imports {
			imports = append(imports, strings.Replace(strings.Trim(spec.Path.Value, `"`), module, ".", 1))
		}
		slices.Sort(imports)
		g[from] = slices.Compact(imports)
		return nil
	}))
	return g
}

func (g graph) violations() (found []string) {
	for _, from := range slices.Sorted(maps.Keys(g)) {
		row, unit := layerOf(from)
		if unit == "" {
			found = append(found, from+" has no layer: add its folder to rules_test.go")
			continue
		}
		for _, to := range g[from] {
			if toRow, toUnit := layerOf(to); toUnit != "" && toUnit != unit && toRow <= row {
				found = append(found, fmt.Sprintf("%s imports %s, which does not lie below it: see rules_test.go", from, to))
			}
		}
		for _, b := range bans {
			if !under(from, b.in) || under(from, b.except) {
				continue
			}
			for _, through := range g.reached(from, b.indirectly) {
				for _, to := range g[through] {
					if under(to, b.never) && !under(to, b.but) {
						found = append(found, fmt.Sprintf("%s depends on %s, imported in %s: %s", from, to, through, b.why))
					}
				}
			}
		}
	}
	return found
}

// reached returns the package and, if asked, all that it imports directly or indirectly.
func (g graph) reached(from string, indirectly bool) []string {
	all := []string{from}
	for i := 0; indirectly && i < len(all); i++ {
		for _, to := range g[all[i]] {
			if !slices.Contains(all, to) {
				all = append(all, to)
			}
		}
	}
	return all
}

// layerOf returns a package's row in layers, and its entry in that row. The entry is "" if the package has no layer.
func layerOf(name string) (row int, unit string) {
	longest := 0
	for i, layer := range layers {
		for entry := range strings.FieldsSeq(layer) {
			for folder := range strings.SplitSeq(entry, "+") {
				if len(folder) > longest && under(name, "./"+folder) {
					row, unit, longest = i, entry, len(folder)
				}
			}
		}
	}
	return row, unit
}

func under(name, paths string) bool {
	return slices.ContainsFunc(strings.Fields(paths), func(p string) bool { return strings.HasPrefix(name+"/", p+"/") })
}
