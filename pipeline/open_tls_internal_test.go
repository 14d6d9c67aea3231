package pipeline

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/connstring"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func directURLOfOpen(databaseURL string) string {
	var config Config
	config.setServiceDefaults(databaseURL, false)
	return config.Forwarder.Outbox.DirectURL
}

func modeOfRelayReader(databaseURL string) (string, error) {
	return testkit.ModeOfPQ(postgres.ParsePQ(directURLOfOpen(databaseURL), connstring.PGX))
}

func TestTheRelayOfOpenNeverHasWeakerTLSThanTheUserWrote(t *testing.T) {
	t.Run("reader", func(t *testing.T) { testkit.NeverWeakerTLS(t, modeOfRelayReader) })
	t.Run("listener", func(t *testing.T) {
		testkit.NeverWeakerTLS(t, func(databaseURL string) (string, error) {
			config, err := postgres.ParsePGX(directURLOfOpen(databaseURL))
			if err != nil {
				return "", err
			}
			return testkit.ModeOfPGX(&config.Config), nil
		})
	})
}

func TestWithoutAModeTheRelayOfOpenAllowsPlainTextLikeItsPool(t *testing.T) {
	mode, err := modeOfRelayReader("postgres://db.example.com/shop")
	require.NoError(t, err)
	require.Equal(t, "prefer", mode)
}
