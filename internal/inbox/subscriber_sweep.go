package inbox

import (
	"context"
	_ "embed"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/outage"
)

// A key is stranded if it is blocked although it has no parked event, for example because a person has deleted the parked row.
// Nothing would ever release such a key. So each subscription searches for them from time to time.

//go:embed sql/stranded.sql
var strandedSQL string

// maxStranded limits how many keys one sweep releases.
const maxStranded = 1000

var sweepsFail = outage.Lines{
	Begins: "Cannot search for events that are blocked without a cause; trying again",
	Lasts:  "The search for events that are blocked without a cause still fails",
	Ends:   "The search for events that are blocked without a cause works again",
}

// sweeper releases the stranded keys of one subscription.
type sweeper struct {
	*setup
	failures outage.Log // limits the lines about a failed sweep
}

// sweep releases the stranded keys, and logs the result. claimsFail says that the subscription has logged an outage already.
func (s *sweeper) sweep(ctx context.Context, claimsFail bool) {
	stranded, err := s.releaseStranded(ctx)
	// A released key is no error. The transaction that has finished its parked event may just have been about to release it.
	if stranded > 0 {
		s.logger.Info("Blocked events are released, because their key has no parked event", watermill.LogFields{"topic": s.topic, "keys": stranded})
	}
	claimsLogIt := claimsFail || postgres.Unreachable(err)
	if ctx.Err() == nil && !claimsLogIt {
		s.failures.Note(s.logger.With(watermill.LogFields{"topic": s.topic}), sweepsFail, err)
	}
}

// releaseStranded releases the stranded keys of the subscription, and returns their number.
func (s *sweeper) releaseStranded(ctx context.Context) (stranded int, err error) {
	keys, err := s.stranded(ctx)
	if err != nil {
		return 0, infrastructure("sweep", err)
	}
	for _, key := range keys {
		changed, err := s.store.sweepKey(ctx, key)
		if err != nil {
			return stranded, infrastructure("sweep", err)
		}
		if changed {
			stranded++
		}
	}
	return stranded, nil
}

// stranded returns up to maxStranded keys that are blocked although they have no parked event.
func (s *sweeper) stranded(ctx context.Context) ([]recordKey, error) {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	return postgres.Collect(ctx, s.store.db, func(key *recordKey) []any {
		key.consumer, key.topic = s.config.Consumer, s.topic
		return []any{&key.hash}
	}, s.store.SQL(strandedSQL), s.config.Consumer, s.topic, maxStranded)
}
