//go:build gate

package failover_test

import (
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

const (
	// takeover is in each line that a replica logs when it takes over from a killed process.
	takeover = "was killed"
	// noticeTime is longer than the replicas need to notice a kill.
	noticeTime = 5 * time.Second
)

func TestAccidentsRemoveNoLivingReplicaAndKillsLoseNothing(t *testing.T) {
	trial{seed: 1, longestFreeze: noticeTime + time.Second, longestPause: 3 * time.Second, kills: []accident{killOne}}.run(t)
}

// trial lets accidents meet a bank under load, in rounds. A round has each accident once, in an order that the seed chooses.
type trial struct {
	seed          uint64
	duration      time.Duration // the first round is completed even if it takes longer
	longestFreeze time.Duration // must stay well below Kafka's session of 45 s
	longestPause  time.Duration // between a recovery and the next accident
	kills         []accident
}

// accident may ignore its victim.
type accident struct {
	name   string
	happen func(b *bank, victim *bankReplica)
}

var killOne = accident{"a kill", func(b *bank, victim *bankReplica) {
	require.NoError(b.t, victim.process.Kill())
	b.start(victim)
}}

// run tries both brokers, with and without kills. The four mostly wait, so they all run at the same time, whatever -parallel says.
func (tr trial) run(t *testing.T) {
	var running sync.WaitGroup
	for name, broker := range map[string]pipeline.Broker{"Kafka": "", "PostgreSQL": pipeline.Postgres} {
		running.Go(func() { t.Run(name+" without kills", func(t *testing.T) { tr.withoutKills(openBank(t, broker)) }) })
		running.Go(func() { t.Run(name+" with kills", func(t *testing.T) { tr.withKills(openBank(t, broker)) }) })
	}
	running.Wait()
}

func (tr trial) withoutKills(b *bank) {
	members := b.members()
	tr.meet(b, nil, func() {
		require.Empty(b.t, b.logged(takeover), "a living replica was taken for dead")
		require.Equal(b.t, members, b.members(), "the members of the group have changed")
	})
}

func (tr trial) withKills(b *bank) {
	tr.meet(b, tr.kills, func() {})
	b.t.Logf("%d lines of the log report a takeover", len(b.logged(takeover)))
}

// meet calls check after each accident, and judges the effects in the end.
func (tr trial) meet(b *bank, kills []accident, check func()) {
	random := rand.New(rand.NewPCG(tr.seed, 0))
	accidents := slices.Concat(tr.survivable(random), kills)
	recoveries := map[string][]time.Duration{}
	began := time.Now()
	for n := 0; n < len(accidents) || time.Since(began) < tr.duration; n++ {
		round, place := n/len(accidents), n%len(accidents)
		if place == 0 {
			random.Shuffle(len(accidents), func(i, j int) { accidents[i], accidents[j] = accidents[j], accidents[i] })
		}
		next, victim := accidents[place], b.replicas[random.IntN(bankReplicas)]
		if round%2 == 0 { // a random replica is often idle
			victim = b.lastHandler()
		}
		b.log.Printf("accident %d of seed %d: %s; the victim is %s", n, tr.seed, next.name, victim.role)
		next.happen(b, victim)
		ended := time.Now()
		b.awaitRecovery()
		recoveries[next.name] = append(recoveries[next.name], time.Since(ended).Round(100*time.Millisecond))
		b.watch(between(random, time.Second, tr.longestPause))
		check()
	}
	b.watch(noticeTime)
	check()
	b.t.Logf("%d deposits have taken effect once and in order", b.requireEachOnceAndInOrder())
	for _, a := range accidents {
		b.t.Logf("%s: %d times; the longest recovery took %s", a.name, len(recoveries[a.name]), slices.Max(recoveries[a.name]))
	}
}

// survivable returns the accidents that end no process.
func (tr trial) survivable(random *rand.Rand) []accident {
	return []accident{
		{"a freeze", func(b *bank, victim *bankReplica) { b.freeze(victim, between(random, noticeTime, tr.longestFreeze)) }},
		{"one replica loses its connection for wake-ups", func(b *bank, victim *bankReplica) { b.endWakeUps(victim) }},
		{"all replicas lose their connection for wake-ups", func(b *bank, _ *bankReplica) { b.endWakeUps(b.replicas...) }},
		{"one replica loses all connections", func(_ *bank, victim *bankReplica) { victim.proxy.Cut() }},
		{"all replicas lose all connections", func(b *bank, _ *bankReplica) { b.cutAll() }},
		{"a failover", func(b *bank, _ *bankReplica) { b.failOver() }},
	}
}

func between(random *rand.Rand, shortest, longest time.Duration) time.Duration {
	return shortest + time.Duration(random.Int64N(int64(longest-shortest)))
}

func (b *bank) freeze(r *bankReplica, period time.Duration) {
	require.NoError(b.t, syscall.Kill(r.process.PID(), syscall.SIGSTOP))
	b.watch(period)
	require.NoError(b.t, syscall.Kill(r.process.PID(), syscall.SIGCONT))
}

func (b *bank) endWakeUps(victims ...*bankReplica) {
	for _, r := range victims {
		testkit.AwaitQuery(b.t, b.pair.DB, true, bankPatience, bankTick,
			"select count(pg_terminate_backend(pid)) > 0 "+wakeUpSessions+" and usename = $1", r.role)
	}
}

func (b *bank) cutAll() {
	for _, r := range b.replicas {
		r.proxy.Cut()
	}
}

func (b *bank) failOver() {
	b.pair.FailOver()
	b.pair.NewStandby()
}
