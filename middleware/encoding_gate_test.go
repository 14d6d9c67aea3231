//go:build gate

package middleware_test

import (
	"crypto/rand"
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
)

func TestFailedEventsAreStoredInEveryEncoding(t *testing.T) {
	t.Parallel()
	const text = "注文\u2028"
	for _, encoding := range []string{"LATIN1", "SQL_ASCII"} {
		t.Run(encoding, func(t *testing.T) {
			r := newRig(t)
			admin, name := r.db, "test_"+strings.ToLower(rand.Text())
			testkit.Exec(t, admin, "create database "+name+" template template0 locale 'C' encoding '"+encoding+"'")
			t.Cleanup(func() {
				testkit.Exec(t, admin, "drop database "+name+" with (force)")
			})
			address, err := url.Parse(r.dsn)
			require.NoError(t, err)
			address.Path = "/" + name
			for _, driver := range drivers {
				r.db = testkit.Open(t, driver, address.String())
				require.NoError(t, migrations.Up(t.Context(), r.db, migrations.Config{}))
				handle := r.consumer(middleware.DeadLetter{Consumer: driver, Publisher: r.outbox, Park: middleware.Park{MaxRounds: 1}},
					func(msg *message.Message) error {
						if msg.UUID == "parked" {
							return errors.New(text)
						}
						return event.Permanent(errors.New(text))
					})
				for _, id := range []string{"dead", "注文", "注文", "parked", "blocked"} {
					handle("orders", event.New("order.paid", nil, event.WithID(id), event.Meta(text, text)))
				}
				require.Equal(t, 4, r.count("select count(*) from millrace.inbox where consumer = $1", driver))
				store, err := inbox.NewStore(r.db, inbox.Config{})
				require.NoError(t, err)
				for _, state := range []string{"dead", "parked", "blocked"} {
					stored, err := store.Show(t.Context(), driver, state)
					require.NoError(t, err)
					require.Equal(t, state, stored.State)
					require.Equal(t, text, stored.Headers[text])
				}
			}
		})
	}
}
