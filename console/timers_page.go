package console

import (
	"context"
	"encoding/json"
	"maps"
	"net/url"
	"strconv"

	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/admin/timers"
)

const maxSeries = 1000

type timersPage struct {
	Timers []timers.Timer
	Series []timers.Series
	Next   string
}

// timers lists all timers and series.
func (c *console) timers(ctx context.Context, p *page) (err error) {
	var place timers.Place
	if after := p.filter("after"); after != "" && json.Unmarshal([]byte(after), &place) != nil {
		return errBadPlace
	}
	p.Data, err = shared(ctx, c, p, "timers "+p.filter("after"), briefly, func(ctx context.Context) (v timersPage, err error) {
		if v.Timers, err = c.listTimers(ctx, place, pageRows+1); err != nil {
			return v, err
		}
		var more bool
		if v.Timers, more = firstPage(v.Timers); more {
			last, err := json.Marshal(v.Timers[pageRows-1].Place())
			if err != nil {
				return v, err
			}
			v.Next = link("timers", "after", string(last))
		}
		v.Series, err = timers.ListSeries(ctx, c.db, c.config.Schema, timers.Filter{}, maxSeries)
		return v, err
	})
	return err
}

// listTimers reads in the order of the indexes, whatever the statistics say.
func (c *console) listTimers(ctx context.Context, after timers.Place, limit int) (list []timers.Timer, err error) {
	err = c.read(ctx, func(r *reader) {
		if r.Err == nil {
			list, r.Err = timers.List(ctx, r.Tx, r.Schema, timers.Filter{After: after}, limit)
		}
	})
	return list, err
}

// foundTimers is the part of a search's page that has timers.
type foundTimers struct {
	Timers  []timers.Timer
	Further url.Values // the form that continues the search, or nil
}

// timersFrom names the field with the place at which a search of timers continues. A request that has it searches no events.
const timersFrom = "timers_after"

// OnlyTimers reports whether the page continues a search of timers.
func (p *page) OnlyTimers() bool { return p.Query.Has(timersFrom) || p.posted.Has(timersFrom) }

// timersOf returns the timers of a page that was asked for with the form.
func timersOf(found inspection.FoundTimers, form url.Values) foundTimers {
	v := foundTimers{Timers: found.Timers}
	if found.Next > 0 {
		v.Further = maps.Clone(form)
		v.Further.Set(timersFrom, strconv.FormatInt(found.Next, 10))
	}
	return v
}
