package console

import (
	"context"
	"fmt"
	"math"
	"time"
)

type auditPage struct {
	Entries []auditEntry
	Next    string
}

// auditEntry omits the entry's detail, which may hold edited metadata.
type auditEntry struct {
	ID                                      int64
	At                                      time.Time
	Actor, Action, Subject, Reason, EventID string
}

func (c *console) audit(ctx context.Context, p *page) error {
	before, err := p.after(math.MaxInt64)
	if err != nil {
		return err
	}
	p.Data, err = shared(ctx, c, p, fmt.Sprint("audit ", before), briefly, func(ctx context.Context) (v auditPage, err error) {
		var more bool
		err = c.read(ctx, func(r *reader) {
			v.Entries, more = firstPage(rows(ctx, r, r.file("audit"), func(e *auditEntry) []any {
				return []any{&e.ID, &e.At, &e.Actor, &e.Action, &e.Subject, &e.Reason, &e.EventID}
			}, before, pageRows+1))
		})
		if more {
			v.Next = link("audit", "after", v.Entries[pageRows-1].ID)
		}
		return v, err
	})
	return err
}
