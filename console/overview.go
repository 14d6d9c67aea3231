package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/millrace-go/millrace/inbox"
)

// maxErrors is how many dead letters the overview reads to name their errors. For more, it only links to the failures.
const maxErrors = 20_000

type overviewPage struct {
	consumersPage
	verdict
	Unsent, Unread waitingChart
	Activity       activity
	Hours          string
}

// waitingChart shows how a backlog has developed, and when it will be gone.
type waitingChart struct {
	chart
	Now, Outlook string
}

func (c *console) overview(ctx context.Context, p *page) (err error) {
	v := overviewPage{Hours: cmp.Or(p.filter("hours"), "1")}
	period, ok := periods[v.Hours]
	if !ok {
		return refusal{http.StatusBadRequest, fmt.Sprintf("hours %q must be 1, 6 or 24.", v.Hours)}
	}
	// The groups of dead letters can take as long as all other readings together. readConsumers finds them, or their error, in the cache.
	var early sync.WaitGroup
	defer early.Wait()
	early.Go(func() { _, _ = c.currentGroups(ctx, &page{}) })
	awaitPeers := c.beginPeers(ctx, p)
	defer awaitPeers()
	out, err := c.outflow(ctx, p, v.Hours)
	if err != nil {
		return err
	}
	v.Activity, err = shared(ctx, c, p, "activity "+v.Hours, briefly, func(ctx context.Context) (activity, error) { return c.activity(ctx, period) })
	if err != nil {
		return err
	}
	early.Wait()
	if v.consumersPage, err = c.readConsumers(ctx, p); err != nil {
		return err
	}
	v.Flow = out.Flow
	awaitPeers()
	v.verdict = judge(&out, &v.consumersPage, p.Peers)
	if of := v.Headline.errors; of != nil && of.most <= maxErrors {
		if v.Headline.Symptoms, err = c.errorLines(ctx, p, *of, v.Flow.now); err != nil {
			return err
		}
	}
	v.drawWaiting(&out)
	p.Data = v
	return nil
}

// errorLines names the most frequent errors of dead letters.
func (c *console) errorLines(ctx context.Context, p *page, of errorsOf, now time.Time) ([]string, error) {
	return shared(ctx, c, p, fmt.Sprint("errors ", of), longer, func(ctx context.Context) (lines []string, err error) {
		var selection inbox.Selection
		if of.recent {
			selection.Filter.Since = now.Add(-time.Minute)
		}
		counts, err := c.store.Errors(ctx, selection)
		for _, e := range counts {
			lines = append(lines, number(e.Count)+" in "+e.Consumer+": "+cmp.Or(e.Pattern, "no error text"))
		}
		return few(lines), err
	})
}

func (v *overviewPage) drawWaiting(out *outflow) {
	v.Unsent = waitingChart{Now: number(v.Flow.Pending) + " in the outbox"}
	v.Unread = waitingChart{Now: number(v.Lag) + " unread in Kafka"}
	v.Unsent.chart, v.Unread.chart = out.sample.charts(v.Consumers)
	if all := out.sample.count(func(e sampled) bool { return e.sent == 0 }); v.Flow.AtLeast && all > v.Flow.Pending {
		v.Unsent.Now = "≈ " + rounded(all) + " in the outbox"
	}
	if !v.Kafka {
		v.Unread.Now = "Unread in Kafka: unknown"
	}
	if left, ok := out.unsent.left(); ok && out.unsent.oldest > present {
		v.Unsent.Outlook = "about " + span(left) + " left"
	}
	if v.readingLeft > 0 {
		v.Unread.Outlook = "about " + span(v.readingLeft) + " left"
	}
}
