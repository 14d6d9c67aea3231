package transport

import "cmp"

// ExceptionKeys is the number of different keys that prove a topic's partitioner. With two partitions, a wrong rule fits that many
// keys by chance once in 1,024 topics.
const ExceptionKeys = 10

// Partitioners are the rules by which an outbox places keys.
type Partitioners struct {
	Outbox     string            // "" if unknown
	Exceptions map[string]string // by topic; never modified
}

// Of returns a topic's partitioner: its exception, or else the user's setting, or else the outbox's. It returns "" if there is none.
func (p Partitioners) Of(topic, setting string) string {
	return cmp.Or(p.Exceptions[topic], setting, p.Outbox)
}

// Exception returns the partitioner that a topic's records prove, if that differs from own. Otherwise it returns "". fitting are the
// partitioners that fit all records, and keys is the number of different keys.
func Exception[P ~string](own P, fitting []P, keys int) P {
	if keys < ExceptionKeys || len(fitting) != 1 || fitting[0] == own {
		return ""
	}
	return fitting[0]
}

// NeedsException is an ErrKeysMove that ends if the outbox stores this partitioner for the topic.
type NeedsException struct {
	Partitioner string
	Partitions  int32
}

func (e *NeedsException) Error() string {
	return ErrKeysMove.Error() + ": its keys fit only the partitioner " + e.Partitioner +
		", which a relay stores for the topic if its publisher is a kafka.Publisher without a wrapper"
}

func (e *NeedsException) Unwrap() error { return ErrKeysMove }
