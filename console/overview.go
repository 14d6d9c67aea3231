package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"
)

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
	From         time.Time
	Now, Outlook string
}

func (c *console) overview(ctx context.Context, p *page) (err error) {
	v := overviewPage{Hours: cmp.Or(p.filter("hours"), "1")}
	period, ok := periods[v.Hours]
	if !ok {
		return refusal{http.StatusBadRequest, fmt.Sprintf("hours %q must be 1, 6 or 24.", v.Hours)}
	}
	if v.consumersPage, err = c.readConsumers(ctx, p); err != nil {
		return err
	}
	out, err := c.outflow(ctx, p, v.Hours)
	if err != nil {
		return err
	}
	v.Flow = out.Flow
	v.verdict = judge(&out, &v.consumersPage)
	v.drawWaiting(&out)
	v.Activity, err = shared(ctx, c, p, "activity "+v.Hours, longer, func(ctx context.Context) (activity, error) { return c.activity(ctx, period) })
	p.Data = v
	return err
}

func (v *overviewPage) drawWaiting(out *outflow) {
	from := time.Unix(int64(out.sample.from), 0)
	v.Unsent = waitingChart{From: from, Now: number(v.Flow.Pending) + " in the outbox"}
	v.Unread = waitingChart{From: from, Now: number(v.Lag) + " unread in Kafka"}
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
