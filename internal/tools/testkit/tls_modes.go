package testkit

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"
)

// sslModes are the values of sslmode, from the weakest to the strongest.
var sslModes = []string{"disable", "allow", "prefer", "require", "verify-ca", "verify-full"}

// jdbcFlag asks for TLS in the URL of a Java program.
const jdbcFlag = "ssl=true"

// ModeOfPQ returns the sslmode that lib/pq would use. It takes the results of a parser.
func ModeOfPQ(config pq.Config, err error) (string, error) {
	return string(cmp.Or(config.SSLMode, pq.SSLModeRequire)), err
}

// ModeOfPGX returns the sslmode that pgx would use.
func ModeOfPGX(config *pgconn.Config) string {
	// The fallbacks also list further hosts, which have the same mode.
	isOther := func(f *pgconn.FallbackConfig) bool { return (f.TLSConfig == nil) != (config.TLSConfig == nil) }
	switch hasFallback := slices.ContainsFunc(config.Fallbacks, isOther); {
	case config.TLSConfig == nil && hasFallback:
		return "allow"
	case config.TLSConfig == nil:
		return "disable"
	case hasFallback:
		return "prefer"
	case !config.TLSConfig.InsecureSkipVerify:
		return "verify-full"
	case config.TLSConfig.VerifyPeerCertificate != nil:
		return "verify-ca"
	}
	return "require"
}

// NeverWeakerTLS draws TLS parameters for an address, the environment and a service file. modeAt returns the sslmode of a connection
// for that address, and must not connect. That mode may never be weaker than libpq's, and ssl=true may never lower it.
//
// The draws are the same in each run. They change the environment, so the test cannot be parallel.
func NeverWeakerTLS(t *testing.T, modeAt func(address string) (string, error)) {
	t.Helper()
	const draws, seed = 500, 1
	random := rand.New(rand.NewPCG(seed, seed))
	home := t.TempDir()
	t.Setenv("HOME", home) // a root certificate in the real one would raise the mode
	strength := func(c tlsChoice) int {
		mode, err := modeAt(c.address())
		require.NoError(t, err, "%+v", c)
		return slices.Index(sslModes, mode)
	}
	for range draws {
		c := drawTLS(random)
		c.install(t, filepath.Join(home, "services"))
		got := strength(c)
		require.GreaterOrEqual(t, got, slices.Index(sslModes, c.modeOfLibpq()), "weaker than %s: %+v", c.modeOfLibpq(), c)

		without := c
		without.parameters = slices.DeleteFunc(slices.Clone(c.parameters), func(p string) bool { return p == jdbcFlag })
		require.GreaterOrEqual(t, got, strength(without), "ssl=true has lowered the mode: %+v", c)
	}
}

// tlsChoice is what a user has written about TLS. An empty mode is not written.
type tlsChoice struct {
	parameters                    []string // of the address, in their order
	inEnvironment, inService      string
	keywords, serviceByVariable   bool
	namesService, usesSystemRoots bool
}

func drawTLS(random *rand.Rand) tlsChoice {
	oneIn := func(n int) bool { return random.IntN(n) == 0 }
	sometimesAMode := func() string {
		if oneIn(2) {
			return ""
		}
		return sslModes[random.IntN(len(sslModes))]
	}
	c := tlsChoice{inEnvironment: sometimesAMode(), keywords: oneIn(4), namesService: oneIn(2), serviceByVariable: oneIn(2)}
	if c.namesService {
		c.inService = sometimesAMode()
	}
	for range random.IntN(4) {
		mode := sometimesAMode()
		if mode != "" || !c.keywords { // a template can leave a URL's parameter empty
			c.parameters = append(c.parameters, "sslmode="+mode)
		}
	}
	insert := func(p string) { c.parameters = slices.Insert(c.parameters, random.IntN(len(c.parameters)+1), p) }
	hasNoMode := len(c.parameters) == 0 && c.inEnvironment+c.inService == ""
	if c.usesSystemRoots = hasNoMode && oneIn(2); c.usesSystemRoots { // libpq refuses them beside a weak mode
		insert("sslrootcert=system")
	}
	if !c.keywords && oneIn(2) {
		insert(jdbcFlag)
	}
	if c.namesService && !c.serviceByVariable {
		insert("service=shop")
	}
	return c
}

func (c tlsChoice) address() string {
	if c.keywords {
		return "host=db.example.com user=shop " + strings.Join(c.parameters, " ")
	}
	return "postgres://shop@db.example.com/shop?" + strings.Join(c.parameters, "&")
}

// install writes the service file and sets the environment.
func (c tlsChoice) install(t *testing.T, serviceFile string) {
	content := "[shop]\n"
	if c.inService != "" {
		content += fmt.Sprintf("sslmode=%s\n", c.inService)
	}
	require.NoError(t, os.WriteFile(serviceFile, []byte(content), 0o600))
	variables := map[string]string{"PGSERVICEFILE": serviceFile, "PGSSLMODE": c.inEnvironment, "PGSERVICE": "", "PGSSLROOTCERT": ""}
	if c.namesService && c.serviceByVariable {
		variables["PGSERVICE"] = "shop"
	}
	for name, value := range variables {
		t.Setenv(name, value)
		if value == "" { // lib/pq refuses an empty mode
			require.NoError(t, os.Unsetenv(name))
		}
	}
}

// modeOfLibpq follows libpq's precedence: the address's last parameter, then the service file, then the environment.
func (c tlsChoice) modeOfLibpq() string {
	mode := cmp.Or(c.inService, c.inEnvironment, "prefer")
	for _, p := range c.parameters {
		if written, isMode := strings.CutPrefix(p, "sslmode="); isMode {
			mode = cmp.Or(written, mode)
		} else if p == jdbcFlag {
			mode = "require"
		}
	}
	if c.usesSystemRoots {
		return "verify-full"
	}
	return mode
}
