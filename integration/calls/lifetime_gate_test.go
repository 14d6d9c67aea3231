//go:build gate

package calls_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
)

const day = 24 * time.Hour

var errQuota = handlers.Refused(event.RetryAfter(errDown, day))

func storeOf(t *testing.T, kit *millracetest.Kit) *inbox.Store {
	store, err := inbox.NewStore(kit.DB(), inbox.Config{})
	require.NoError(t, err)
	return store
}

func unknownCalls(t *testing.T, kit *millracetest.Kit) int {
	return testkit.Scan[int](t, kit.DB(), "select count(*) from millrace.external_unknown")
}

func TestTriesEndWithTheDayOrTheIdempotencyKey(t *testing.T) {
	t.Parallel()
	const hour = time.Hour
	refused, rounds := handlers.Refused(errDown), &middleware.Park{MaxRounds: 7, MinDelay: 5 * hour, MaxDelay: 5 * hour}
	for name, c := range map[string]struct {
		config  handlers.ConsumerConfig
		answers []error
		tries   int
		expired bool
	}{
		"by default":                    {handlers.ConsumerConfig{}, []error{errDown}, 5, true},
		"a short lifetime":              {handlers.ConsumerConfig{IdempotencyKeyLifetime: 6 * hour}, []error{errDown}, 2, true},
		"the try must end in time":      {handlers.ConsumerConfig{IdempotencyKeyLifetime: 11 * hour, HandlerTimeout: 2 * hour}, []error{errDown}, 2, true},
		"below the first wait":          {handlers.ConsumerConfig{IdempotencyKeyLifetime: hour}, []error{errDown}, 1, true},
		"from the first unknown try":    {handlers.ConsumerConfig{IdempotencyKeyLifetime: 6 * hour}, []error{refused, refused, errDown}, 4, true},
		"rounds have no lifetime":       {handlers.ConsumerConfig{Park: rounds}, []error{errDown}, 8, false},
		"rounds with a lifetime":        {handlers.ConsumerConfig{Park: rounds, IdempotencyKeyLifetime: 6 * hour}, []error{errDown}, 2, true},
		"refusals have the day":         {handlers.ConsumerConfig{}, []error{refused}, 6, false},
		"a quota has a week":            {handlers.ConsumerConfig{}, []error{errQuota}, 8, false},
		"the day goes on after a quota": {handlers.ConsumerConfig{}, []error{errQuota, errQuota, refused}, 8, false},
		"a quota after an unknown try":  {handlers.ConsumerConfig{}, []error{errDown, errQuota}, 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if c.config.Park == nil {
				c.config.Park = every(5 * hour)
			}
			p := answering(c.answers...)
			kit := kitWith(t, c.config, p.route())
			kit.Deliver("invoices", messageOf("a1", "ann"))
			kit.Advance(8 * day)
			assert.Len(t, p.seen(), c.tries)
			require.Len(t, kit.DeadLetters(), 1)
			if cause := kit.DeadLetters()[0].LastError; c.expired {
				assert.Contains(t, cause, "forgotten its idempotency key")
				assert.Equal(t, 1, unknownCalls(t, kit))
			} else {
				assert.Equal(t, errDown.Error(), cause)
			}
		})
	}
}

func TestIdempotencyKeyExpiresInAPauseAndLivesAgainAfterAReplay(t *testing.T) {
	t.Parallel()
	p := answering(errDown, errDown, nil)
	kit := kitWith(t, handlers.ConsumerConfig{Park: every(time.Hour)}, p.route())
	store := storeOf(t, kit)
	kit.Deliver("invoices", messageOf("a1", "ann"))
	testkit.Exec(t, kit.DB(), "update millrace.inbox set due_at = due_at + interval '1 day'") // as if no process had run
	kit.Advance(2 * day)
	assert.Len(t, p.seen(), 1)
	assert.Len(t, kit.DeadLetters(), 1)
	assert.Equal(t, 1, unknownCalls(t, kit))

	warned, err := store.UnknownCalls(t.Context(), inbox.ReplayRequest{Selection: inbox.Selection{Filter: inbox.Filter{Consumer: "billing"}}})
	require.NoError(t, err)
	assert.Equal(t, 1, warned)
	require.NoError(t, store.Replay(t.Context(), "billing", "a1", operator))
	kit.Advance(2 * time.Hour)
	assert.Equal(t, []string{"a1"}, paid(t, kit.DB()))
}
