// Package forwarder is the relay: it sends committed events from the outbox to the broker. Each event is sent at least once, in
// order per partition key.
//
// A pipeline runs the relay for you. To run it alone, you need [NewForwarder] and [Forwarder.Run].
//
// The package runs Watermill's forwarder component between the outbox and a publisher. Package outbox decides which events may be
// sent and stores their receipts. The publisher reports the broker's answer to each event.
//
//	f, err := forwarder.NewForwarder(db, publisher, forwarder.Config{}, logger)
//	if err != nil {
//		return err
//	}
//	return f.Run(ctx) // blocks until ctx ends
package forwarder
