//go:build gate

package recovery_test

import (
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestBesideAReplicaWithOtherRoutes(t *testing.T) {
	var trials sync.WaitGroup // they mostly wait, so all run at once
	defer trials.Wait()
	for name, broker := range brokers {
		for what, trial := range map[string]func(*service){
			"a backlog drains":                      (*service).drainBesideOtherRoutes,
			"a stopping replica finishes its calls": (*service).stopBesideOtherRoutes,
		} {
			trials.Go(func() { t.Run(name+"/"+what, func(t *testing.T) { trial(newService(t, broker)) }) })
		}
	}
}

func (s *service) startWithOtherRoutes() {
	cancelled := handlers.Event[job]{Topic: s.queued.Topic, Type: "cancelled"}
	s.start(handlers.ConsumerConfig{}, cancelled.On(func(context.Context, *sql.Tx, job) error { return nil }))
}

// drainBesideOtherRoutes starts the replica without the route first. So that replica reads, and parks the jobs for the other.
func (s *service) drainBesideOtherRoutes() {
	const perSecond = 5
	s.workTime = time.Second // the four workers that parked events always have would fall behind
	s.startWithOtherRoutes()
	testkit.Exec(s.t, s.db, "select millrace.publish($1, 'cancelled', '{}'::jsonb, 'customer', 'first')", s.queued.Topic)
	s.await("the first replica reads", patience, func() bool { return s.count("millrace.inbox") == 1 })
	s.start(handlers.ConsumerConfig{Park: &middleware.Park{MaxRounds: 1000, MaxDelay: 2 * time.Second}}, s.call())
	s.write(perSecond, 20)
	usual := max(s.usualBacklog(2*perSecond), inWork(perSecond, s.workTime))
	repair := s.fail(errDown)
	s.await("the backlog grows", patience, func() bool { return s.backlog() >= usual+24 })
	repair()
	s.awaitRecovery(usual+perSecond, patience)
	s.assertOrder()
}

func (s *service) stopBesideOtherRoutes() {
	const jobs = 4
	var calls atomic.Int64
	answered, answer := context.WithCancel(s.t.Context())
	defer answer()
	s.config.CloseTimeout = patience
	stop := s.start(handlers.ConsumerConfig{HandlerTimeout: patience}, handlers.Call(s.queued, "send", func(context.Context, string, job) (struct{}, error) {
		calls.Add(1)
		<-answered.Done()
		return struct{}{}, nil
	}, book))
	testkit.Exec(s.t, s.db, publishSQL, s.queued.Topic, jobs, 1, jobs)
	s.await("the calls begin", patience, func() bool { return calls.Load() == jobs })
	s.startWithOtherRoutes()
	var stopping sync.WaitGroup
	stopping.Go(stop)
	testkit.Never(s.t, func() bool { return s.count("millrace.inbox") > 0 }, 4*time.Second, 200*time.Millisecond, "the other replica takes the jobs")
	answer()
	stopping.Wait()
	assert.EqualValues(s.t, jobs, calls.Load())
	assert.Equal(testkit.Promise(s.t), jobs, s.count("effect"))
}
