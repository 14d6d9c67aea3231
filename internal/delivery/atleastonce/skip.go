package atleastonce

// A consumer may name its types. An event of another type never reaches the router, and the core skips it as it does in any consumer. But
// its row gets the id that row_id.go chooses. So a skip never shares a row with another event that has the same event_id.
//
// A skip has no effect, so it may commit before the row of an earlier handled event. Its Before passes that event on to the key's next
// message.

import (
	"errors"

	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/inbox"
)

// skip ends the attempt of an event that needs work, and has none of the consumer's types. The core's transaction records the skip, or finds
// that the event must be parked for another process, or become a dead letter.
func (v *visit) skip(effect *delivery.Effect) (delivery.Result, error) {
	d := &v.d
	if !v.place.awaitPrevious(d.Context()) { // the event may be parked, which must not block an earlier event that is delivered again
		return delivery.Result{}, delivery.ErrOutOfOrder
	}
	permit := d.TakeStatementPermit()
	defer permit.Give()
	result, err := effect.Apply(d)
	// No row had this id when the attempt asked (ask.go), so another event has taken it since. The next delivery chooses another id.
	if v.id.wasFree && errors.Is(err, inbox.ErrPayloadMismatch) {
		return delivery.Result{}, errRowAppeared
	}
	// If the event has its row, deliverAlone must store none.
	v.recorded = result.Ending == delivery.Applied || result.Ending == delivery.Duplicate
	return result, err
}
