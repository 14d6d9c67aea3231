package command_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/connstring"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func modeOfListener(databaseURL string) (string, error) {
	config, err := postgres.ParsePGX(command.ListenURL(databaseURL))
	if err != nil {
		return "", err
	}
	return testkit.ModeOfPGX(&config.Config), nil
}

func TestTheCommandNeverHasWeakerTLSThanTheUserWrote(t *testing.T) {
	for name, modeAt := range map[string]func(string) (string, error){
		"listener": modeOfListener,
		"pool": func(databaseURL string) (string, error) {
			return testkit.ModeOfPQ(postgres.ParsePQ(command.WithParameters(databaseURL), connstring.PQ))
		},
		"reader": func(databaseURL string) (string, error) {
			return testkit.ModeOfPQ(postgres.ParsePQ(command.ListenURL(databaseURL), connstring.PGX))
		},
	} {
		t.Run(name, func(t *testing.T) { testkit.NeverWeakerTLS(t, modeAt) })
	}
}

func TestWithoutAModeTheListenerRequiresTLS(t *testing.T) {
	t.Setenv("HOME", t.TempDir()) // a root certificate in the real one would raise the mode
	mode, err := modeOfListener("postgres://db.example.com/shop")
	require.NoError(t, err)
	require.Equal(t, "require", mode)
}
