package docs_test

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/config"
)

var settingRow = regexp.MustCompile("(?m)^\\| `([\\w.]+)`<br>`(\\w+)` \\| (?:none|`([^`]+)`) \\|(.*)\\|$")

func TestEverySettingHasARowWithItsDefaultAndMeaning(t *testing.T) {
	const peer = "shop" // the page calls it NAME
	load := func(flags map[string]string) map[string]any {
		_, settings, err := config.Load(config.Sources{
			Environment: []string{"MILLRACE_PEERS_SHOP_DATABASE_URL=postgres://localhost/shop"}, Flags: flags,
		})
		require.NoError(t, err)
		values := map[string]any{}
		for _, setting := range settings {
			values[strings.Replace(setting.Key, "."+peer+".", ".NAME.", 1)] = setting.Value
		}
		return values
	}
	defaults := load(nil)

	var keys []string
	documented := map[string]string{}
	for _, row := range settingRow.FindAllStringSubmatch(read(t, "configuration.md")["docs/reference/configuration.md"], -1) {
		key, variable, value, meaning := row[1], row[2], row[3], row[4]
		keys = append(keys, key)
		assert.Equal(t, config.Prefix+strings.ToUpper(strings.ReplaceAll(key, ".", "_")), variable)
		assert.NotEmpty(t, strings.TrimSpace(meaning), "%s has no meaning", key)
		if value != "" {
			documented[strings.Replace(key, "NAME", peer, 1)] = value
		} else if key != "peers.NAME.database_url" {
			assert.Empty(t, defaults[key], "%s has a default", key)
		}
	}
	// Load shows the file of a peer's URL only as the source of that URL.
	assert.ElementsMatch(t, append(slices.Collect(maps.Keys(defaults)), "peers.NAME.database_url_file"), keys)
	assert.Equal(t, defaults, load(documented), "the page's defaults are not those of the code")
}
