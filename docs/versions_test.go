package docs_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestMinimumVersionsAreThoseOfGoMod(t *testing.T) {
	page, required := read(t, "surroundings.md")["docs/production/surroundings.md"], read(t, "go.mod")["go.mod"]
	rows := regexp.MustCompile(`(?m)^\| .(\S+). \| (v\d\S+) \|`).FindAllStringSubmatch(page, -1)
	require.NotEmpty(t, rows)
	for _, row := range rows {
		assert.Regexp(t, `\t`+regexp.QuoteMeta(row[1]+" "+row[2])+`\s`, required, "go.mod has another version of %s", row[1])
	}
	assert.Contains(t, page, "You need Go "+regexp.MustCompile(`(?m)^go (\d+\.\d+)`).FindStringSubmatch(required)[1]+".")
}

// A replace line counts only in a clone. Users get the version that is required, and v0.0.0 does not exist.
func TestModulesThatUsersImportRequireAVersionThatExists(t *testing.T) {
	modules := read(t, "go.mod")
	for _, name := range []string{"otel", "kafka/mskiam", "orm/sqlxtx", "orm/gormtx", "orm/buntx", "orm/enttx"} {
		_, rest, found := strings.Cut(modules[name+"/go.mod"], "\tgithub.com/millrace-go/millrace ")
		require.True(t, found, name)
		assert.NotEqual(t, "v0.0.0", strings.Fields(rest)[0], name)
	}
	assert.NotContains(t, modules["go.mod"], "\nreplace ", "go install refuses such a module")
}
