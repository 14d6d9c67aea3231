package postgres_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

func TestAServicePoolClosesIdleConnectionsSoonUnlessItMustKeepSome(t *testing.T) {
	t.Parallel()
	for settings, idle := range map[string]time.Duration{
		"":                      5 * time.Second,
		"pool_min_idle_conns=0": 5 * time.Second,
		"pool_min_idle_conns=6": 30 * time.Minute,
		"pool_min_idle_conns=6&pool_max_conn_idle_time=1m": time.Minute,
	} {
		config, err := postgres.ParseServicePool("postgres://localhost/shop?" + settings)
		require.NoError(t, err)
		require.Equal(t, idle, config.MaxConnIdleTime, settings)
	}
}
