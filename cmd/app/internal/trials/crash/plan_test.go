package crash_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/trials/crash"
)

// Seeds one after the other try every action of every point, so that a few runs of all cases leave none out.
func TestSeedsTryEveryAction(t *testing.T) {
	tried := map[string]map[crash.Action]bool{}
	for seed := range uint64(5) {
		for _, c := range crash.All(seed) {
			if tried[c.Name] == nil {
				tried[c.Name] = map[crash.Action]bool{}
			}
			tried[c.Name][c.Action] = true
		}
	}
	for _, c := range crash.Matrix() {
		require.True(t, tried[c.Name][c.Action], "%s %s", c.Name, c.Action)
	}
}

// The matrix is the whole product, each combination once.
func TestMatrixIsTheProduct(t *testing.T) {
	type combination struct {
		name          string
		action        crash.Action
		relays, batch int
	}
	seen := map[combination]int{}
	for _, c := range crash.Matrix() {
		seen[combination{c.Name, c.Action, c.Relays, c.Batch}]++
	}
	for _, p := range crash.Points() {
		for _, action := range []crash.Action{crash.Kill, crash.Reset, crash.Error} {
			for _, relays := range []int{1, 3} {
				for _, batch := range []int{1, 50} {
					if p.Name != "c4" || action != crash.Error { // a broker's answer that was not read is no error
						require.Equal(t, 1, seen[combination{p.Name, action, relays, batch}], "%s %s %d %d", p.Name, action, relays, batch)
					}
				}
			}
		}
	}
}

// Every name that can be asked for is one, and the names of the contract are among them.
func TestNamesHaveCases(t *testing.T) {
	names := crash.Names()
	for _, name := range []string{
		"rollback", "committed", "send-before-mark", "mark-before-send", "stale-claim", "batch", "restored", "two-databases",
		"c0", "c1", "c1u", "c2", "c2c", "c3", "c3b", "c4", "c5", "c5m", "c6", "c7a", "c7u", "c7", "c8", "c9", "call", crash.BoundariesCase,
	} {
		require.True(t, slices.Contains(names, name), name)
	}
	for _, name := range names {
		if name != crash.BoundariesCase {
			require.NotEmpty(t, crash.Of(name, false, 1), name)
		}
	}
	require.Empty(t, crash.Of("c", false, 1))
}
