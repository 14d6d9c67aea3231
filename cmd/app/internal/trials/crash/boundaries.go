package crash

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
)

// BoundariesCase is the name of the sweep over reads and writes.
const BoundariesCase = "boundaries"

// boundaryEvents is how many events the writer of the sweep writes.
const boundaryEvents = 3

// Boundaries kills the writer, the relay and the consumer of a small scenario before and after their network reads and writes. It
// tries every stride-th place, each in a separate run, and returns one result for each role.
func Boundaries(ctx context.Context, c Config, stride int) ([]Result, error) {
	counting := sweep{}
	totals := map[role]int64{}
	counting.counted = func(of role, crossed int64) { totals[of] = crossed }
	silent := c
	silent.Done = func(Result, int, int) {}
	if _, err := Run(ctx, silent, []Case{{Name: BoundariesCase, Relays: 1, Batch: 50, play: counting.play}}); err != nil {
		return nil, err
	}
	var cases []Case
	roles := []role{writerRole, relayRole, consumerRole}
	var of []role
	for _, victim := range roles {
		for n := int64(1); n <= totals[victim]; n += int64(stride) {
			cases = append(cases, Case{Name: victim.boundaries(), Relays: 1, Batch: 50, play: sweep{victim: victim, at: n}.play})
			of = append(of, victim)
		}
	}
	ran, err := Run(ctx, c, cases)
	if err != nil {
		return nil, err
	}
	var results []Result
	for _, victim := range roles {
		sum := Result{
			Case: victim.boundaries(), What: "killed before or after its reads and writes", Action: Kill, Relays: 1, Batch: 50,
			Expected: "nothing lost, every effect once, order kept", Observed: map[string]any{},
		}
		tried, covered := 0, 0
		for n, r := range ran {
			if of[n] != victim {
				continue
			}
			tried++
			covered += r.Kills
			sum.Kills += r.Kills
			sum.LostLeases += r.LostLeases
			sum.Seconds += r.Seconds
			for _, v := range r.Violations {
				sum.add(fmt.Sprintf("place %d: %s", 1+(tried-1)*stride, v))
			}
		}
		sum.Observed["places"], sum.Observed["tried"], sum.Observed["covered"] = totals[victim], tried, covered
		sum.Reached = covered > 0
		if !sum.Reached {
			sum.add(notReached)
		}
		sum.Passed = len(sum.Violations) == 0
		results = append(results, sum)
	}
	return results, nil
}

// boundaries is the name of the sweep over a role's reads and writes.
func (of role) boundaries() string { return BoundariesCase + "-" + string(of) }

// sweep runs a writer, then a relay, then a consumer. It either kills one of them at a place or counts the places of all.
type sweep struct {
	victim  role
	at      int64
	counted func(of role, crossed int64)
}

func (w sweep) play(ctx context.Context, s *stage, _ *rand.Rand, result *Result) error {
	s.batch = 50
	s.ask(numbers(0, boundaryEvents))
	steps := []struct {
		role role
		done func(context.Context) (bool, error)
	}{
		{writerRole, func(context.Context) (bool, error) { return len(s.open()) == 0, nil }},
		{relayRole, s.is(0, unsentSQL)},
		{consumerRole, s.drained},
	}
	for _, step := range steps {
		spec := workerSpec{Role: step.role, Name: string(step.role), Count: w.counted != nil}
		if step.role == writerRole {
			spec.Operations = s.open()
		}
		if step.role == w.victim {
			spec.KillAt = w.at
		}
		if err := w.step(ctx, s, spec, step.done); err != nil {
			return err
		}
	}
	if err := s.finish(ctx); err != nil { // The wait of proveLeases would only add places at which the workers are idle.
		return err
	}
	if err := s.shutDown(ctx); err != nil {
		return err
	}
	for _, p := range s.processes {
		if w.counted != nil {
			w.counted(p.spec.Role, p.crossed)
		}
		if p.spec.KillAt > 0 && p.isReached() {
			s.kills++
		}
	}
	if result.Reached = s.kills > 0; result.Reached && w.victim == relayRole {
		if err := s.inherit(ctx); err != nil {
			return err
		}
	}
	return s.judge(ctx, result)
}

// inherit starts one more relay, to take over the shards of a relay that was killed during its shutdown.
func (s *stage) inherit(ctx context.Context) error {
	if _, err := s.start(workerSpec{Role: relayRole, Name: "heir"}); err != nil {
		return err
	}
	err := s.settled(ctx, s.owned)
	s.end(relayRole)
	return err
}

// step runs one worker, and a successor if that worker is killed.
func (w sweep) step(ctx context.Context, s *stage, spec workerSpec, done func(context.Context) (bool, error)) error {
	p, err := s.start(spec)
	if err != nil {
		return err
	}
	err = s.settled(ctx, func(ctx context.Context) (bool, error) {
		if p.ended() {
			return true, nil
		}
		return done(ctx)
	})
	if err != nil {
		return err
	}
	if spec.Role == writerRole {
		if err := await(ctx, p.exited); err != nil {
			return err
		}
		return s.write(ctx)
	}
	if p.ended() {
		if _, err := s.start(workerSpec{Role: spec.Role, Name: successorName}); err != nil {
			return err
		}
	}
	return s.settled(ctx, done)
}

// border counts the starts and ends of a worker's reads and writes, and kills the worker at one of them. A nil border does
// nothing.
type border struct {
	killAt  int64 // from 1; 0 = only count
	crossed atomic.Int64
	trigger *trigger
}

func (b *border) cross() {
	if b == nil {
		return
	}
	if b.crossed.Add(1) == b.killAt {
		b.trigger.report(word{Reached: true})
		die()
	}
}
