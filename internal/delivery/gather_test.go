package delivery_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/delivery/gather"
)

type member = gather.Member[string]

// table takes 10 ms for a statement, and leaves out the rows that begin with "!". Such a row takes 10 ms alone.
type table struct {
	gatherer *gather.Gatherer[string]
	began    time.Time
	running  sync.WaitGroup

	mu  sync.Mutex
	log []string
}

func (b *table) work(what string) {
	b.mu.Lock()
	b.log = append(b.log, fmt.Sprint(time.Since(b.began), " ", what))
	b.mu.Unlock()
	<-time.After(10 * time.Millisecond)
}

func (b *table) write(_ context.Context, rows []string) []string {
	b.work(fmt.Sprint(rows[:min(len(rows), 3)]))
	return slices.DeleteFunc(rows, func(row string) bool { return strings.HasPrefix(row, "!") })
}

func (b *table) join(ctx context.Context, row string, before *member) *member {
	m := b.gatherer.Join(ctx, row, row, before, time.Now().Add(100*time.Millisecond))
	if m != nil {
		b.running.Go(func() {
			written, inOrder := m.Written(ctx), before.Await(ctx) && ctx.Err() == nil
			if inOrder && !written {
				b.work(row)
			}
			m.Finish(inOrder && row != "!fails")
		})
	}
	return m
}

func TestGroups(t *testing.T) {
	for name, c := range map[string]struct {
		play func(t *testing.T, b *table)
		want string
	}{
		"the first member sets the time": {func(t *testing.T, b *table) {
			a := b.join(t.Context(), "a", nil)
			<-time.After(90 * time.Millisecond)
			b.join(t.Context(), "b", a)
		}, "100ms [a b]"},
		"the next event of a key ends the wait": {func(t *testing.T, b *table) {
			require.True(t, b.join(t.Context(), "a", nil).Await(t.Context()))
			b.work("next")
		}, "0s [a], 10ms next"},
		"the subscriber ends the wait": {func(t *testing.T, b *table) { b.join(t.Context(), "a", nil).Hurry() }, "0s [a]"},
		"a full group does not wait": {func(t *testing.T, b *table) {
			for n := range 500 {
				b.join(t.Context(), fmt.Sprint(n), nil)
			}
		}, "0s [0 1 2]"},
		"a group has an id once": {func(t *testing.T, b *table) {
			b.join(t.Context(), "a", nil)
			require.Nil(t, b.join(t.Context(), "a", nil))
		}, "100ms [a]"},
		"a follower is left out of the next group, and then the key gathers again": {func(t *testing.T, b *table) {
			m := b.join(t.Context(), "!a", nil)
			<-time.After(105 * time.Millisecond)
			m = b.join(t.Context(), "b", m)
			<-time.After(10 * time.Millisecond)
			b.join(t.Context(), "c", m)
		}, "100ms [!a], 110ms !a, 120ms b, 215ms [c]"},
		"a written member does not hide one that is left out": {func(t *testing.T, b *table) {
			m := b.join(t.Context(), "b", b.join(t.Context(), "!a", nil))
			<-time.After(105 * time.Millisecond)
			b.join(t.Context(), "c", m)
		}, "100ms [!a b], 110ms !a, 120ms c"},
		"nothing overtakes a failure": {func(t *testing.T, b *table) {
			m := b.join(t.Context(), "!b", b.join(t.Context(), "!fails", nil))
			require.False(t, m.Await(t.Context()))
			require.Nil(t, b.join(t.Context(), "c", m))
		}, "0s [!fails !b], 10ms !fails"},
		"the others outlive the first member": {func(t *testing.T, b *table) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			b.join(ctx, "a", nil)
			b.join(t.Context(), "b", nil)
		}, "100ms [b]"},
		"a load leaves the other keys in their group": {func(t *testing.T, b *table) {
			a := b.join(t.Context(), "a", nil)
			b.join(t.Context(), "other", nil)
			last := b.join(t.Context(), "b", a)
			load, earlier := b.gatherer.Take(last)
			require.Nil(t, earlier)
			<-time.After(time.Second)
			b.work(fmt.Sprint("carries ", load.Rows))
			load.End(load.Rows)
			require.True(t, last.Await(t.Context()))
		}, "100ms [other], 1s carries [a b]"},
		"a load has no member whose statement is running": {func(t *testing.T, b *table) {
			a := b.join(t.Context(), "a", nil)
			<-time.After(105 * time.Millisecond)
			load, earlier := b.gatherer.Take(b.join(t.Context(), "b", a))
			require.Same(t, a, earlier)
			require.True(t, earlier.Await(t.Context()))
			load.End(load.Write(t.Context()))
		}, "100ms [a], 110ms [b]"},
		"nothing overtakes a load": {func(t *testing.T, b *table) {
			a := b.join(t.Context(), "a", nil)
			load, _ := b.gatherer.Take(a)
			time.AfterFunc(time.Second, func() { load.End(nil) })
			b.join(t.Context(), "b", a)
		}, "1s a, 1.01s [b]"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := &table{began: time.Now()}
				b.gatherer = gather.New(b.write, 0)
				c.play(t, b)
				b.running.Wait()
				require.Equal(t, c.want, strings.Join(b.log, ", "))
			})
		})
	}
}

func TestAnOverdueGroupLingersOnlyOnceMessagesHaveOverlapped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &table{began: time.Now()}
		b.gatherer = gather.New(b.write, 5*time.Millisecond)
		a := b.join(t.Context(), "a", nil)
		a.Hurry()
		<-time.After(20 * time.Millisecond)
		next := b.join(t.Context(), "b", a)
		next.Hurry()
		<-time.After(8 * time.Millisecond)
		b.join(t.Context(), "c", next).Hurry()
		b.running.Wait()
		require.Equal(t, "0s [a], 20ms [b], 33ms [c]", strings.Join(b.log, ", "))
	})
}
