package transport

// LeaseSignal is closed when a sender has lost its right to send. Another process may then send the same events and newer ones, so a further
// try could put an old state behind a new one. With a nil LeaseSignal, that right never ends.
//
// The end of a context cannot say this: a caller that only stops waiting still wants its messages to arrive.
type LeaseSignal <-chan struct{}

// Ended reports whether the right to send is lost.
func (l LeaseSignal) Ended() bool {
	select {
	case <-l:
		return true
	default:
		return false
	}
}
