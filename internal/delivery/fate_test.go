package delivery_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/millrace-go/millrace/internal/delivery/fate"
)

func TestChoose(t *testing.T) {
	for name, c := range map[string]struct {
		facts fate.Facts
		want  fate.Fate
	}{
		"shutdown":                   {fate.Facts{Result: fate.Stopped, CanPark: true, MaxRounds: 3}, fate.Again},
		"outage in the last round":   {fate.Facts{Result: fate.Outage, CanPark: true, Rounds: 3, MaxRounds: 3}, fate.Again},
		"route in another process":   {fate.Facts{Result: fate.Elsewhere, CanPark: true, WasDead: true}, fate.Leave},
		"blocked key":                {fate.Facts{Result: fate.Blocked, CanPark: true}, fate.ParkBehind},
		"permanent with rounds left": {fate.Facts{Result: fate.Permanent, CanPark: true, MaxRounds: 3}, fate.GiveUp},

		"failure without Park":      {fate.Facts{Result: fate.Failed, CanPark: true}, fate.GiveUp},
		"failure with a round left": {fate.Facts{Result: fate.Failed, CanPark: true, Rounds: 2, MaxRounds: 3}, fate.Park},
		"failure in the last round": {fate.Facts{Result: fate.Failed, CanPark: true, Rounds: 3, MaxRounds: 3}, fate.GiveUp},
		"failure of a replay":       {fate.Facts{Result: fate.Failed, CanPark: true, WasDead: true, Rounds: 1, MaxRounds: 3}, fate.GiveUp},

		"wait without Park":      {fate.Facts{Result: fate.Postponed, CanPark: true, Rounds: 99}, fate.Park},
		"wait in round 100":      {fate.Facts{Result: fate.Postponed, CanPark: true, Rounds: 100}, fate.GiveUp},
		"wait in the last round": {fate.Facts{Result: fate.Postponed, CanPark: true, Rounds: 3, MaxRounds: 3}, fate.GiveUp},
		"wait of a replay":       {fate.Facts{Result: fate.Postponed, CanPark: true, WasDead: true, Rounds: 1}, fate.Park},
		"wait that cannot park":  {fate.Facts{Result: fate.Postponed}, fate.GiveUp},

		"call within its day":      {fate.Facts{Result: fate.Failed, CanPark: true, LimitByTime: true, Rounds: 400, Tried: 23 * time.Hour}, fate.Park},
		"call after its day":       {fate.Facts{Result: fate.Failed, CanPark: true, LimitByTime: true, Rounds: 2, Tried: 24 * time.Hour}, fate.GiveUp},
		"call that waits often":    {fate.Facts{Result: fate.Postponed, CanPark: true, LimitByTime: true, Rounds: 5000, Tried: time.Hour}, fate.Park},
		"call that waits too long": {fate.Facts{Result: fate.Postponed, CanPark: true, LimitByTime: true, Rounds: 1, Tried: 24 * time.Hour}, fate.GiveUp},
		"call of a replay":         {fate.Facts{Result: fate.Failed, CanPark: true, LimitByTime: true, WasDead: true, Rounds: 1}, fate.Park},
		"call that fails for good": {fate.Facts{Result: fate.Permanent, CanPark: true, LimitByTime: true}, fate.GiveUp},

		"quota on its second day":  {fate.Facts{Result: fate.Postponed, CanPark: true, LimitByTime: true, Tried: 25 * time.Hour, Waited: 48 * time.Hour}, fate.Park},
		"failure after a quota":    {fate.Facts{Result: fate.Failed, CanPark: true, LimitByTime: true, Tried: 47 * time.Hour, Waited: 24 * time.Hour}, fate.Park},
		"a day beside the quota":   {fate.Facts{Result: fate.Failed, CanPark: true, LimitByTime: true, Tried: 48 * time.Hour, Waited: 24 * time.Hour}, fate.GiveUp},
		"quota after a week":       {fate.Facts{Result: fate.Postponed, CanPark: true, LimitByTime: true, Tried: 168 * time.Hour, Waited: 192 * time.Hour}, fate.GiveUp},
		"quota outlasts the key":   {fate.Facts{Result: fate.Postponed, CanPark: true, LimitByTime: true, Waited: 24 * time.Hour, KeyExpires: true}, fate.Expire},
		"a round outlasts the key": {fate.Facts{Result: fate.Failed, CanPark: true, Rounds: 1, MaxRounds: 3, KeyExpires: true}, fate.Expire},

		"lasting without Park":      {fate.Facts{Result: fate.Lasting, CanPark: true, Rounds: 1000}, fate.ParkLasting},
		"lasting with a round left": {fate.Facts{Result: fate.Lasting, CanPark: true, Rounds: 2, MaxRounds: 3}, fate.ParkLasting},
		"lasting in the last round": {fate.Facts{Result: fate.Lasting, CanPark: true, Rounds: 3, MaxRounds: 3}, fate.GiveUp},
		"lasting and cannot park":   {fate.Facts{Result: fate.Lasting, WasDead: true}, fate.GiveUp},
	} {
		assert.Equal(t, c.want, fate.Choose(c.facts), name)
	}
}
