// Package callers lists the functions that are running on the current goroutine.
//
// Watermill's decorators and middleware are opaque functions, so the call stack is the only place that shows which of them
// surround a call. Reading it takes microseconds and allocates: keep it off the usual path of an event.
package callers

import "runtime"

// Frames returns the callers of the function that calls Frames, innermost first.
func Frames() []runtime.Frame { return capture().Frames() }

// Nearest returns the first of Frames, at a small part of the cost.
func Nearest() runtime.Frame {
	const skipped = 3 // runtime.Callers, Nearest, and the function that asks
	var counter [1]uintptr
	runtime.Callers(skipped, counter[:])
	frame, _ := runtime.CallersFrames(counter[:]).Next()
	return frame
}

// Stack is a call stack whose names have not been looked up, which is most of the work.
type Stack []uintptr

// Capture returns the callers of the function that calls Capture.
func Capture() Stack { return capture() }

func capture() Stack {
	const skipped = 4 // runtime.Callers, capture, its caller in this package, and the function that asks
	counters := make([]uintptr, 64)
	n := runtime.Callers(skipped, counters)
	for n == len(counters) {
		counters = make([]uintptr, 4*n)
		n = runtime.Callers(skipped, counters)
	}
	return counters[:n]
}

// Frames returns the functions, innermost first.
func (s Stack) Frames() []runtime.Frame {
	all := make([]runtime.Frame, 0, len(s))
	for frames, more := runtime.CallersFrames(s), len(s) > 0; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		all = append(all, frame)
	}
	return all
}
