//go:build full

package failover_test

import (
	"cmp"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Its freezes also outlast the leases, and its kills also meet other accidents.
func TestAccidentsForMinutes(t *testing.T) {
	duration, err := time.ParseDuration(cmp.Or(os.Getenv("ACCIDENTS_FOR"), "2m"))
	require.NoError(t, err, "ACCIDENTS_FOR")
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("ACCIDENT_SEED"), "2"), 10, 64)
	require.NoError(t, err, "ACCIDENT_SEED")
	kills := []accident{killOne, killDuring("a failover", (*bank).failOver), killDuring("a cut of all connections", (*bank).cutAll)}
	trial{seed: seed, duration: duration, longestFreeze: 25 * time.Second, longestPause: noticeTime, kills: kills}.run(t)
}

// killDuring lets another accident happen between a kill and the restart.
func killDuring(name string, other func(*bank)) accident {
	return accident{"a kill and " + name, func(b *bank, victim *bankReplica) {
		require.NoError(b.t, victim.process.Kill())
		other(b)
		b.start(victim)
	}}
}
