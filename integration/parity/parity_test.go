//go:build gate

package parity_test

import (
	"database/sql"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// scenario is one row of the table. Unless it is cold, its consumer has handled 16 events before. So its events get no crash notes,
// and OnSlice takes them in slices.
type scenario struct {
	name   string             // also the consumer's name
	play   func(r *run)       // sends events, and waits until they are settled
	handle func(c call) error // runs after the handler has written the effect; nil succeeds

	retry   middleware.Retry // default: two retries without a noticeable pause
	park    middleware.Park
	timeout time.Duration // of the handler
	grace   time.Duration // for handlers at a shutdown

	outer       []message.HandlerMiddleware            // on Watermill's router
	inner       func(r *run) message.HandlerMiddleware // around the handler
	debezium    bool                                   // the consumer reads the records of Debezium's outbox router
	types       []string                               // the Types of Middleware and NoTransaction
	returns     bool                                   // Handle becomes HandleWithEvents
	hooksPanic  bool
	showContext bool // note what the contexts and messages carry

	cold   bool     // the events are the first after a start
	alone  bool     // it stops all other handlers of the process, so no other scenario may run
	racing []string // kinds of observations that depend on timing, and are not compared

	ignored []string // kinds that onStock does not compare
	want    []line
}

// line states what a scenario must show for one kind of observation. The test fails if it observes a kind that has no line.
// want lists the expected entries in the order in which they began, separated by "; ". what is one of these kinds:
//
//	calls      the calls of the handler; a+b is one slice
//	effects    the committed writes of the handler
//	inbox      the consumer's rows, at each run.look and at the end
//	outbox     dead-letter records and follow-ups
//	notes      the crash notes that are left
//	committed  how many of the scenario's records the group has committed, after each stop
//	hooks a    the hooks that were called for the event a
//	spans a    its steps, with outcome and error class
//	outer a    its deliveries as middleware on Watermill's router sees them: their source, and what the chain returned
//
// A scenario may add observations of its own.
type line struct {
	what   string
	want   string
	differ []difference
}

// difference is what some ways observe instead. An empty text means that they observe nothing.
type difference struct {
	ways way
	want string
}

func see(what, want string, differ ...difference) line { return line{what, want, differ} }

func but(ways way, want string) difference { return difference{ways, want} }

func (l line) of(w way) string {
	want := l.want
	for _, d := range l.differ {
		if d.ways&w != 0 {
			want = d.want
		}
	}
	return want
}

func (s scenario) expected(w way, b broker) map[string]string {
	all := map[string]string{}
	for _, l := range s.want {
		if want := l.of(w); want != "" {
			all[l.what] = b.translate(want)
		}
	}
	return all
}

func TestParity(t *testing.T) {
	compare(t, ways, newKafkaTopic, slices.Concat(outcomes, laterRounds, retriesAfter, interruptions, identities, followUps, usersCode))
}

func compare(t *testing.T, ways []way, newBroker func(*run) broker, scenarios []scenario) {
	databases := map[way]database{}
	for _, w := range ways {
		db, dsn := testkit.MigratedDatabase(t)
		testkit.Exec(t, db, "create table effect (n serial, consumer text, name text)")
		databases[w] = database{db, dsn}
	}
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			if !s.alone {
				t.Parallel()
			}
			for _, w := range ways {
				t.Run(w.String(), func(t *testing.T) {
					if !s.alone {
						t.Parallel()
					}
					want, got := play(t, s, w, databases[w], newBroker)
					assert.Equal(t, want, got)
				})
			}
		})
	}
}

// database is shared by the scenarios of one way. The test's own pool is not affected by an outage.
type database struct {
	admin *sql.DB
	dsn   string
}
