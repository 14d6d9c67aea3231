// Package nudge tells a goroutine that it has work, without waiting for that goroutine.
package nudge

// Send puts a signal into c, unless a signal is waiting there. So many calls may end in one signal. c needs a buffer of one.
func Send(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
