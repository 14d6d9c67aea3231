// Package borrowed lets a router use a user's publisher and subscribers without closing them. Their owner closes them later, in an order
// that is safe if they share a client. A borrowed subscriber also keeps its subscriptions through an outage.
package borrowed

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/transport"
)

// Publisher returns a publisher whose Close does nothing. It is a forwarder.Producer if owned is one.
func Publisher(owned message.Publisher) message.Publisher {
	if batches, ok := owned.(forwarder.Producer); ok {
		return producer{batches}
	}
	return publisher{owned}
}

type publisher struct{ message.Publisher }

func (p publisher) Health() error { return transport.HealthOf(p.Publisher) }

func (publisher) Close() error { return nil }

type producer struct{ forwarder.Producer }

func (p producer) Health() error { return transport.HealthOf(p.Producer) }

func (producer) Close() error { return nil }
