// Package closing closes a user's publishers and subscribers, whose Close may hang, or find its work done.
package closing

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

// lastChance is how long the parts may take to close when the time for closing is used up.
const lastChance = 200 * time.Millisecond

// By closes the parts in their order, and abandons those that are still closing at the deadline. Close of some publishers waits for a
// Publish that hangs. what names one of the parts in the error.
func By(deadline time.Time, what string, parts ...io.Closer) error {
	results := make(chan error, len(parts))
	go func() {
		for _, part := range parts {
			results <- part.Close()
		}
	}()
	late := time.After(max(time.Until(deadline), lastChance))
	var errs []error
	for range parts {
		select {
		case err := <-results:
			if !closedBefore(err) {
				errs = append(errs, err)
			}
		case <-late:
			return errors.Join(append(errs, fmt.Errorf("%s did not close in time: check whether the broker blocks it", what))...)
		}
	}
	return errors.Join(errs...)
}

// closedBefore reports whether Close found its work done. Publisher and subscribers may share a client, which each of them closes.
// go-redis and nats.go then return an error that only their own packages or its text can tell.
func closedBefore(err error) bool {
	return errors.Is(err, net.ErrClosed) ||
		err != nil && (strings.HasSuffix(err.Error(), "client is closed") || strings.HasSuffix(err.Error(), "nats: connection closed"))
}
