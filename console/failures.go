package console

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/typed"
)

// failureFilter reads the filters of the failures page. They have the names of the flags of "millrace dlq".
func failureFilter(p *page) (inbox.Filter, error) {
	f := inbox.Filter{
		State: typed.Word(p.filter("state")), Consumer: p.Query.Get("consumer"), Topic: p.filter("topic"), ErrorClass: typed.Word(p.filter("class")),
		Fingerprint: p.filter("group"), Owner: p.Query.Get("owner"),
	}
	if f.State == inbox.StateDead {
		f.State = ""
	}
	if err := f.Validate(); err != nil {
		return f, refusal{http.StatusBadRequest, err.Error()}
	}
	return f, nil
}

// groups counts dead letters, which reads all of them. So filters that select whole groups share the reading without a filter.
func (c *console) groups(ctx context.Context, p *page, f inbox.Filter) ([]inbox.Group, error) {
	if f != (inbox.Filter{}) && f.ErrorClass == "" && f.Owner == "" {
		if all, err := c.groups(ctx, p, inbox.Filter{}); err != nil || len(all) < inbox.MaxPage {
			return slices.DeleteFunc(slices.Clone(all), func(g inbox.Group) bool {
				return g.Consumer != cmp.Or(f.Consumer, g.Consumer) || g.Topic != cmp.Or(f.Topic, g.Topic) || g.Fingerprint != cmp.Or(f.Fingerprint, g.Fingerprint)
			}), err
		}
	}
	f.Limit = inbox.MaxPage
	return shared(ctx, c, p, fmt.Sprintf("groups %#v", f), longer, func(ctx context.Context) ([]inbox.Group, error) { return c.store.Groups(ctx, f) })
}

type failuresPage struct {
	Filter            inbox.Filter
	Groups            []inbox.Group
	GroupsError       error // the list is still useful
	MoreGroups        bool
	Events            []inbox.DeadLetter
	Next              string
	Consumers, Topics []string
	Replays           []listedReplay
}

func (c *console) failures(ctx context.Context, p *page) error {
	filter, err := failureFilter(p)
	if err != nil {
		return err
	}
	f, err := c.flow(ctx, p)
	if err != nil {
		return err
	}
	v := failuresPage{Filter: filter, Replays: f.Replays, Consumers: []string{"", filter.Consumer}, Topics: []string{"", filter.Topic}}
	for _, one := range f.Consumers {
		v.Consumers, v.Topics = append(v.Consumers, one.Name), append(v.Topics, one.Topic)
	}
	slices.Sort(v.Consumers)
	slices.Sort(v.Topics)
	v.Consumers, v.Topics = slices.Compact(v.Consumers), slices.Compact(v.Topics)
	if filter.State == "" {
		v.Groups, v.GroupsError = c.groups(ctx, p, filter)
		v.Groups, v.MoreGroups = firstPage(v.Groups)
	}
	if after := p.filter("after"); after != "" && json.Unmarshal([]byte(after), &filter.After) != nil {
		return errBadPlace
	}
	filter.Limit = pageRows + 1
	events, err := shared(ctx, c, p, fmt.Sprintf("list %#v", filter), longer, func(ctx context.Context) ([]inbox.DeadLetter, error) {
		return c.store.List(ctx, filter)
	})
	if err != nil {
		return err
	}
	var more bool
	if v.Events, more = firstPage(events); more {
		cursor, err := json.Marshal(events[pageRows-1].Cursor())
		if err != nil {
			return err
		}
		v.Next = p.Link(p.Name, "after", string(cursor))
	}
	p.Data = v
	return nil
}

func firstPage[T any](list []T) (first []T, more bool) {
	return list[:min(len(list), pageRows)], len(list) > pageRows
}

type replayPage struct {
	inbox.ReplayJob
	Finished int
	Events   []inbox.ReplayEvent
	Next     string
}

func (c *console) replayPage(ctx context.Context, p *page) error {
	after, err := p.after(0)
	if err != nil {
		return err
	}
	id := p.filter("id")
	p.Data, err = shared(ctx, c, p, link("replay", "id", id, "after", after), briefly, func(ctx context.Context) (v replayPage, err error) {
		if v.ReplayJob, err = c.store.ReplayJob(ctx, id); err != nil {
			return v, err
		}
		v.Finished = v.Done + v.Failed + v.Skipped
		events, err := c.store.ReplayEvents(ctx, id, after, pageRows+1)
		var more bool
		if v.Events, more = firstPage(events); more {
			v.Next = link("replay", "id", id, "after", events[pageRows-1].N)
		}
		return v, err
	})
	return err
}
