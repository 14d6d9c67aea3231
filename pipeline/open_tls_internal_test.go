package pipeline

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func directURLOfOpen(databaseURL string) string {
	var config Config
	config.setServiceDefaults(databaseURL, false)
	return config.Forwarder.Outbox.DirectURL
}

// modeOfRelay holds for the relay's reader and for its listener.
func modeOfRelay(databaseURL string) (string, error) {
	config, err := postgres.PrepareLogin(context.Background(), directURLOfOpen(databaseURL), nil)
	if err != nil {
		return "", err
	}
	return testkit.ModeOfPGX(&config.Config), nil
}

func TestTheRelayOfOpenNeverHasWeakerTLSThanTheUserWrote(t *testing.T) {
	testkit.NeverWeakerTLS(t, modeOfRelay)
}

func TestWithoutAModeOnlyLocalHostsNeedNoTLS(t *testing.T) {
	t.Setenv("HOME", t.TempDir()) // a root certificate in the real one would raise the mode
	for address, allowed := range map[string]bool{
		"postgres://db.example.com/shop":                 false,
		"host=db.example.com":                            false,
		"postgres://db.example.com/shop?sslmode=":        false,
		"postgres://localhost,db.example.com/shop":       false,
		"postgres://localhost/shop?host=db.example.com":  false,
		"postgres://localhost.example.com/shop":          false,
		"postgres://db.example.com/shop?sslmode=disable": true,
		"postgres://db.example.com/shop?sslmode=prefer":  true,
		"postgres://localhost/shop":                      true,
		"postgres://127.0.0.1:5432,[::1]:5432/shop":      true,
		"host=/run/postgresql":                           true,
	} {
		mode, err := modeOfRelay(address)
		require.NoError(t, err)
		require.Equal(t, allowed, mode != "verify-full", "the relay of %s has %s", address, mode)

		pool, err := postgres.ParseServicePool(address)
		require.NoError(t, err)
		inClearText := pool.ConnConfig.TLSConfig == nil
		for _, fallback := range pool.ConnConfig.Fallbacks {
			inClearText = inClearText || fallback.TLSConfig == nil
		}
		require.Equal(t, allowed, inClearText, "the pool of %s", address)
	}
}
