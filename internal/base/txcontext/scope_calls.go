package txcontext

// A function can start a goroutine that writes in the function's transaction, and return without waiting for it. If that goroutine is
// in the middle of a call such as JoinTx, a commit would store only the first part of the call. A rollback to a savepoint does not help,
// because the goroutine continues to write after it. So the whole transaction must fail. It is then called deserted.

import "errors"

// ErrDeserted is the reason why a deserted transaction fails.
var ErrDeserted = errors.New("a function returned while another goroutine was writing in its transaction, so only a part of those " +
	"writes could commit: wait for the goroutine, or let it call outbox.IndependentTx or pgxtx.Independent")

// Enter notes that a call begins whose statements must all commit or all roll back. It returns false if the scope has ended.
// After true, call Leave.
func (s *Scope) Enter() bool {
	first := s.first()
	first.mu.Lock()
	defer first.mu.Unlock()
	if s.Ended() {
		return false
	}
	for around := s; around != nil; around = around.Outer {
		around.calls++
	}
	return true
}

// Leave notes the end of a call. It returns false if the scope has ended meanwhile. None of the call's writes commits then.
func (s *Scope) Leave() (inTime bool) {
	first := s.first()
	first.mu.Lock()
	for around := s; around != nil; around = around.Outer {
		around.calls--
	}
	inTime = !s.Ended()
	var release func()
	if first.calls == 0 {
		release, first.release = first.release, nil
	}
	first.mu.Unlock()
	if release != nil {
		release()
	}
	return inTime
}

// End notes that the scope's function has returned. It returns ErrDeserted if the transaction is deserted, by this function or by
// another. You may call End again.
func (s *Scope) End() error {
	first := s.first()
	first.mu.Lock()
	defer first.mu.Unlock()
	s.ended.Store(true)
	if s.calls > 0 {
		first.deserted = true
		first.Lose(ErrDeserted)
	}
	if first.deserted {
		return ErrDeserted
	}
	return nil
}

// AfterCalls runs release at once, or else on the goroutine of the last call that leaves. It is for a connection that two goroutines
// must not use at the same time. s must be the first scope of its transaction, and must have ended.
func (s *Scope) AfterCalls(release func()) {
	s.mu.Lock()
	unused := s.calls == 0
	if !unused {
		s.release = release
	}
	s.mu.Unlock()
	if unused {
		release()
	}
}
