package millracetest

import (
	"cmp"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/enclosing"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/route"
	"github.com/millrace-go/millrace/middleware"
)

// parking is what a test has said about the parked events of a consumer. The zero value describes a consumer of Handle.
type parking struct {
	park      *middleware.Park // the consumer's own; may be nil
	routes    []handlers.Route
	ownRouter bool
}

// judgeParked fails the test for an event that a broken handler has left parked. A consumer retries it for a day, so the test ends long
// before the dead letter. A test may leave a failed event parked if Park has a limit, if the route is a call, or if the test has its own
// router. No test may leave an event parked whose messages were refused for the way in which they were published.
func (k *Kit) judgeParked(e inbox.DeadLetter) {
	k.t.Helper()
	consumer := k.parking[e.Consumer]
	park := cmp.Or(consumer.park, &k.config.Router.Park)
	isChosen := park.For > 0 || park.MaxRounds > 0 || consumer.ownRouter || consumer.calls(e)
	_, underMiddleware := k.underMiddleware.Load(e.Consumer)
	switch {
	case strings.Contains(e.LastError, enclosing.ErrOutside.Error()), strings.Contains(e.LastError, delivery.ErrReturnRefused.Error()):
		k.t.Errorf("millracetest: consumer %q cannot publish, so event %q waits for a change of your code: %s", e.Consumer, e.EventID, e.LastError)
	case !isChosen && slices.Contains([]string{inbox.ClassTransient, inbox.ClassTimeout, inbox.ClassPanic}, e.ErrorClass):
		k.t.Errorf("millracetest: consumer %q has failed on event %q, and retries it for a day; if you expect that, "+
			"set Park.MaxRounds in the test, or return event.Permanent for a dead letter: %s", e.Consumer, e.EventID, k.reason(e))
	case (underMiddleware || park.For > 0) && e.ErrorClass == inbox.ClassPanic && !k.askedForDead:
		k.t.Errorf("millracetest: consumer %q has parked event %q after a panic; call DeadLetters if you expect that: %s", e.Consumer, e.EventID, k.reason(e))
	default:
		k.t.Logf("millracetest: consumer %q has parked event %q: %s", e.Consumer, e.EventID, k.reason(e))
	}
}

// calls reports whether the event belongs to a route of handlers.Call. Where a type is unknown, the topic decides.
func (p parking) calls(e inbox.DeadLetter) bool {
	return slices.ContainsFunc(p.routes, func(r handlers.Route) bool {
		return route.DeclarationOf(r).Calls && r.Topic == e.Topic && (r.Type == e.EventType || r.Type == "" || e.EventType == "")
	})
}
