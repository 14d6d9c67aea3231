package transport

// Nowhere is the partition and the offset of an event on a broker that has neither.
const Nowhere = -1

// HasChains reports whether Watermill's name of a subscriber is that of one which is built on package chains. Such a subscriber
// offers slices, and lets messages step aside. A wrapper has another name: it must see each message, and may await each ack.
func HasChains(name string) bool { return name == "kafka.Subscriber" || name == "pgbroker.Subscriber" }
