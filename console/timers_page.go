package console

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/status/timers"
)

const (
	// timersTimeout is how long a search reads timers. It leaves most of a page's time to the events.
	timersTimeout = time.Second
	maxSeries     = 1000
)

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

// findTimers runs a search of timers for a page that was asked for with the form. Later pages of events have no timers.
func (c *console) findTimers(ctx context.Context, form url.Values, search inspection.Timers) (v foundTimers, err error) {
	switch from := form.Get(timersFrom); {
	case from != "":
		if search.From, err = strconv.ParseInt(from, 10, 64); err != nil || search.From < 1 {
			return v, errBadPlace
		}
	case form.Get("after") != "":
		return v, nil
	}
	search.DB, search.Schema, search.Limit, search.Timeout = c.db, c.config.Schema, pageRows, timersTimeout
	found, err := search.Find(ctx)
	if v.Timers = found.Timers; found.Next > 0 {
		v.Further = maps.Clone(form)
		v.Further.Set(timersFrom, strconv.FormatInt(found.Next, 10))
	}
	return v, err
}

// eventOfTimer leads from the page of an unknown id to the timer that will write this event, if there is one.
func (c *console) eventOfTimer(ctx context.Context, p *page, id string) error {
	if id == "" {
		return refusal{http.StatusNotFound, "This link names no event."}
	}
	found, err := c.findTimers(ctx, url.Values{}, inspection.Timers{EventID: id})
	switch {
	case err != nil:
		return err
	case len(found.Timers) > 0:
		p.redirect = link("search", "q", id)
		return nil
	}
	return c.eventByUUID(ctx, p, id)
}
