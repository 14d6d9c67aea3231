package testkit

import (
	"strings"
	"sync"
	"testing"
)

// asInReadme has the names of the running tests that have called AsInReadme.
var asInReadme sync.Map

// AsInReadme gives a top-level test and its subtests the README's set-up: Migrated has one shard, and Driver is pgx. Call it before
// the test's fixture. Other tests get 64 shards and lib/pq.
func AsInReadme(t testing.TB) {
	asInReadme.Store(t.Name(), true)
	t.Cleanup(func() { asInReadme.Delete(t.Name()) })
}

// Driver returns the driver of Migrated, for a fixture that opens further pools.
func Driver(t testing.TB) string {
	if isAsInReadme(t) {
		return "pgx"
	}
	return "postgres"
}

func isAsInReadme(t testing.TB) bool {
	test, _, _ := strings.Cut(t.Name(), "/")
	_, is := asInReadme.Load(test)
	return is
}
