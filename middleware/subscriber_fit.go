package middleware

// A chain may get its messages from a pipeline's Subscriber. That subscriber has settings of its own, and must learn what the chain has
// done. This file refuses a chain that contradicts those settings, and connects any other to the subscriber.

import (
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/transactional"
)

var errForUnused = errors.New("Park.For of the pipeline or the consumer does not reach a chain of your own: remove it, because a day is " +
	"the default of other consumers. Or set Park in that chain's DeadLetter too. If the chain must not park, give SubscriberWith an empty Park")

// runInChain runs the step of a Dedup or DeadLetter for an identified delivery, unless that middleware does not fit the subscriber.
// consumer and schema are the middleware's settings. schema is empty if the middleware has no database.
func runInChain(d *delivery.Delivery, consumer, schema string, step delivery.Step) error {
	chain, ok := transactional.OwnChainOf(d)
	if !ok { // the subscriber is no pipeline's, so there is nothing to contradict
		return step(d)
	}
	if err := misfit(chain, consumer, schema); err != nil {
		return chain.Refuse(d, err)
	}
	return chain.Run(d, step)
}

// misfit returns why a Dedup or DeadLetter with these settings would store events twice, or where the subscriber does not look. Empty
// settings fit.
func misfit(chain transactional.OwnChain, consumer, schema string) error {
	subscribersName, subscribersSchema, _ := chain.Settings()
	switch {
	case chain.IsInsideMiddleware():
		return transactional.ErrSecondChain
	case consumer != "" && consumer != subscribersName:
		return fmt.Errorf("Consumer of Dedup or DeadLetter is %q, but the subscriber's name is %q: "+
			"give the subscriber the name that has inbox rows, and leave Consumer empty", consumer, subscribersName)
	case schema != "" && schema != subscribersSchema:
		return fmt.Errorf("Schema of Dedup or DeadLetter is %q, but the subscriber's is %q: set the same in the pipeline and in both", schema, subscribersSchema)
	}
	return nil
}

// refuseUnusedFor refuses the event if its subscriber has Park.For, but the chain gives it no rounds. The event would otherwise be
// given up long before the time that the user has set. own is the Park of the calling DeadLetter, and is empty for Dedup. If refused is
// true, return err and make no attempt.
func refuseUnusedFor(d *delivery.Delivery, own delivery.Park) (refused bool, err error) {
	chain, ok := transactional.OwnChainOf(d)
	if !ok || own.HasLimit() || d.HasRounds() { // a DeadLetter further out may have the rounds
		return false, nil
	}
	if _, _, park := chain.Settings(); park.For <= 0 {
		return false, nil
	}
	return true, chain.Refuse(d, errForUnused)
}

// asRound returns the attempts for a delivery.Settler. Behind a pipeline's Subscriber, they first wait for the topic's permit.
func asRound(attempts delivery.Attempt) delivery.Attempt {
	return func(d *delivery.Delivery) (delivery.Result, error) {
		if chain, ok := transactional.OwnChainOf(d); ok {
			return chain.Round(d, attempts)
		}
		return attempts(d)
	}
}
