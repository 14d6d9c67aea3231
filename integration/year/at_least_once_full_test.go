//go:build gate && full

package year_test

import "testing"

func TestYearsOfTheAtLeastOnceMode(t *testing.T) {
	s := newSite(t, buildCommand(t))
	for _, year := range []struct{ meets, history string }{
		{"retention", "faulty prices 4; days 16; upkeep; upkeep; triage prices; faulty prices 2; remove prices"},
		{"a switch", "one-shard; faulty prices 4; switch; days 16; upkeep; upkeep; triage prices"},
		{"erasure", "one-shard; faulty prices 10; erase offers; faulty prices 1; days 16; upkeep; upkeep; erase offers; triage prices"},
		{"a restore", "faulty prices 2; backup shop; faulty prices 4; triage prices; restore shop; faulty prices 2; upkeep"},
		{"a refill", "one-shard; faulty prices 20; refill-handled prices; send offers 4; work; upkeep"},
		{"a stuck event", "stuck prices 6; days 16; upkeep; replay prices; upkeep"},
	} {
		for broker, first := range map[string]string{"Kafka": "ids on", "PostgreSQL": "postgres"} {
			t.Run(year.meets+" on "+broker, func(t *testing.T) { s.check(t, parse(first+"; add prices offers; "+year.history), silent) })
		}
	}
}
