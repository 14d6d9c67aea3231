package inbox_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox/internal/slots"
)

const limit = 4

// ask starts n calls, one after the other, and returns the slots that they get.
func ask(ctx context.Context, p *slots.Pool, consumer string, n int) chan slots.Slot {
	return askFor(ctx, p, consumer, slots.Ordinary, n, limit)
}

func askFor(ctx context.Context, p *slots.Pool, consumer string, use slots.Use, n, limit int) chan slots.Slot {
	got := make(chan slots.Slot, n)
	for range n {
		go func() {
			if s, err := p.Acquire(ctx, consumer, use, limit); err == nil {
				got <- s
			}
		}()
		synctest.Wait()
	}
	return got
}

func release(from chan slots.Slot) {
	(<-from).Release()
	synctest.Wait()
}

func TestConsumersWithBatchesEvenOutWithinThreeQuartersOfTheSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &slots.Pool{}
		mail := askFor(t.Context(), p, "mail", slots.Batched, 30, 22)
		view := askFor(t.Context(), p, "view", slots.Batched, 30, 22)
		require.Equal(t, []int{16, 3}, []int{len(mail), len(view)})
		for range 12 {
			release(mail)
		}
		require.Equal(t, []int{8, 8}, []int{len(mail), len(view)})
		require.Len(t, askFor(t.Context(), p, "bill", slots.Ordinary, 30, 22), 6)
	})
}

func TestTheLastSlotIsKeptOnlyForAnotherConsumer(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*slots.Pool)
		gets    int
	}{
		"alone":                     {func(p *slots.Pool) { p.AddHandler().Name("mail") }, limit},
		"alone with its replays":    {func(p *slots.Pool) { p.AddHandler(); p.AddReplays("mail") }, limit},
		"a removed handler":         {func(p *slots.Pool) { p.AddHandler().Remove() }, limit},
		"a handler without a name":  {func(p *slots.Pool) { p.AddHandler() }, limit - 1},
		"an idle consumer":          {func(p *slots.Pool) { p.AddHandler().Name("view") }, limit - 1},
		"two idle consumers":        {func(p *slots.Pool) { p.AddReplays("view"); p.AddReplays("bill") }, limit - 1},
		"replays and a new handler": {func(p *slots.Pool) { p.AddHandler(); p.AddHandler(); p.AddReplays("mail") }, limit - 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := &slots.Pool{}
				c.prepare(p)
				require.Len(t, ask(t.Context(), p, "mail", 2*limit), c.gets)
			})
		})
	}
}

func TestAFreedSlotGoesToTheConsumerThatHoldsTheFewest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &slots.Pool{}
		mail, view := ask(t.Context(), p, "mail", 10), ask(t.Context(), p, "view", 10)
		for _, want := range [][2]int{{3, 1}, {2, 2}, {2, 2}} {
			release(mail)
			require.Equal(t, want, [2]int{len(mail), len(view)})
		}
	})
}

func TestTwoSlowConsumersLeaveASlotForAThird(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &slots.Pool{}
		p.AddReplays("view")
		sms, mail := ask(t.Context(), p, "sms", 2), ask(t.Context(), p, "mail", 10)
		require.Equal(t, limit-1, len(sms)+len(mail))
		for range 3 {
			view := ask(t.Context(), p, "view", 1)
			require.Len(t, view, 1)
			release(view)
		}
	})
}

func TestAWaiterThatGivesUpKeepsNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &slots.Pool{}
		held := ask(t.Context(), p, "mail", limit)
		for range 100 { // the slot and the end of the context arrive together
			ctx, cancel := context.WithCancel(t.Context())
			late := ask(ctx, p, "mail", 1)
			cancel()
			release(held)
			if len(late) > 0 {
				release(late)
			}
			next := ask(t.Context(), p, "mail", 1)
			require.Len(t, next, 1)
			held <- <-next
		}
		require.Empty(t, ask(t.Context(), p, "mail", 1))
	})
}

func TestASingleSlotPassesInTurnAndStaysSingleWhileItIsHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &slots.Pool{}
		p.Reduce(1, time.Now().Add(time.Minute))
		p.Reduce(2, time.Now().Add(time.Second))
		mail, view := ask(t.Context(), p, "mail", 1), ask(t.Context(), p, "view", 1)
		again := ask(t.Context(), p, "mail", 1)
		release(mail)
		require.Equal(t, [2]int{1, 0}, [2]int{len(view), len(again)})
		<-time.After(2 * time.Minute)
		require.Empty(t, ask(t.Context(), p, "mail", 1))
		release(view)
		require.Equal(t, limit, (<-again).Of)
	})
}

func TestAFreeSlotCostsNoAllocation(t *testing.T) {
	p, ctx := &slots.Pool{}, t.Context()
	require.Zero(t, testing.AllocsPerRun(100, func() {
		s, err := p.Acquire(ctx, "mail", slots.Ordinary, limit)
		if err != nil {
			t.Fatal(err)
		}
		s.Release()
	}))
}
