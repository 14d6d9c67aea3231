package cli

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/lib/pq"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/views/inspection"
)

func newEvent(a *app) *cobra.Command {
	return command.Group("event", "Find events and trace their history", newEventTrace(a), newEventSearch(a))
}

var (
	//go:embed sql/event_search.sql
	eventSearchSQL string
	//go:embed sql/event_search_ids.sql
	eventSearchIDsSQL string
)

type eventSearchReport struct {
	Count    int          `json:"count"`
	Complete bool         `json:"complete"` // false = more match, or older events were not looked at
	Events   []foundEvent `json:"events"`

	SearchedSince *time.Time `json:"searched_since,omitempty"` // older events may not have been looked at
}

type foundEvent struct {
	EventID          string    `json:"event_id"`
	Topic            string    `json:"topic"`
	Type             string    `json:"event_type"`
	Aggregate        string    `json:"aggregate"`
	AggregateVersion int64     `json:"aggregate_version"`
	CreatedAt        time.Time `json:"created_at"`
	State            string    `json:"state"`
	Tenant           string    `json:"tenant"`
	Key              any       `json:"key"`

	key []byte
}

// eventSearch holds the conditions of a search.
type eventSearch struct {
	topic, eventType, aggregate, since, until string
	tenant, key, id, correlation, cause, uuid string
	discarded                                 bool
	metadata                                  []string
	limit, scan                               int
}

func newEventSearch(a *app) *cobra.Command {
	var s eventSearch
	cmd := &cobra.Command{
		Use:   "search",
		Short: "Find events in the outbox, the newest first",
		Long: `Finds events in the outbox, newest first. Pass an event_id from the result to "event trace".

--aggregate, --id and --discarded find events of any age at once. --uuid, --correlation and --caused-by read the whole
outbox. Without one of these, the command reads only the newest --scan events of each shard, and says how far back that
was. Use --metadata for other keys, such as corrects_event_id.

  millrace event search --aggregate order-000501
  millrace event search --tenant acme --type order.paid
  millrace event search --id 3f2a9c`,
		Args: command.NoArgs,
		RunE: a.dlq(func(ctx context.Context, d deadLetters, _ []string) error {
			report, err := s.run(ctx, d)
			if err != nil {
				return err
			}
			if report.Count == 0 { // the events of other producers are only in the inbox
				filter := inbox.Filter{Topic: s.topic, Tenant: s.tenant, Key: s.key, EventType: s.eventType}
				if err := d.sayOtherStates(ctx, filter, "The inbox has events of this tenant, key or type"); err != nil {
					a.Say("warning: cannot search the inbox too: %s", err)
				}
			}
			return command.Listing(a.App, report.Events, report, report.show)
		}),
	}
	flags := cmd.Flags()
	flags.StringVar(&s.topic, "topic", "", "only events of this topic")
	flags.StringVar(&s.aggregate, "aggregate", "", "only events of this aggregate, ID or TYPE/ID")
	flags.StringVar(&s.id, "id", "", "only events whose event_id starts with this text")
	flags.StringVar(&s.uuid, "uuid", "", "only events whose message has this UUID")
	flags.StringVar(&s.correlation, "correlation", "", "only events with this correlation_id")
	flags.StringVar(&s.cause, "caused-by", "", "only events that this event_id has caused")
	flags.BoolVar(&s.discarded, "discarded", false, "only events that were discarded, in the outbox or for a consumer")
	customerFlags(cmd, &s.tenant, &s.key, &s.eventType)
	flags.StringVar(&s.since, "since", "", "only events written since this time, such as 2026-12-24 or 2h")
	flags.StringVar(&s.until, "until", "", "only events written before this time")
	flags.StringArrayVar(&s.metadata, "metadata", nil, "only events with the metadata KEY=VALUE (may be repeated)")
	flags.IntVar(&s.limit, "limit", 100, "maximum number of events")
	flags.IntVar(&s.scan, "scan", 2000, "events to read from each shard, if no flag finds events of any age")
	cmd.MarkFlagsMutuallyExclusive("aggregate", "id", "uuid", "correlation", "caused-by", "discarded")
	storeFlags(cmd)
	return cmd
}

func (s *eventSearch) run(ctx context.Context, d deadLetters) (eventSearchReport, error) {
	if s.limit < 1 || s.limit > 10_000 || s.scan < 1 || s.scan > 1_000_000 {
		return eventSearchReport{}, command.Usage(fmt.Errorf("--limit %d must be 1 to 10000, and --scan %d must be 1 to 1000000", s.limit, s.scan))
	}
	since, err := command.Moment("--since", s.since)
	if err != nil {
		return eventSearchReport{}, err
	}
	until, err := command.Moment("--until", s.until)
	if err != nil {
		return eventSearchReport{}, err
	}
	if until.IsZero() {
		until = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)
	}
	metadata := map[string]string{}
	for _, m := range s.metadata {
		key, value, ok := strings.Cut(m, "=")
		if !ok {
			return eventSearchReport{}, command.Usage(fmt.Errorf("--metadata %q must be KEY=VALUE, such as tenant=acme", m))
		}
		metadata[key] = value
	}
	for name, value := range map[string]string{event.TenantKey: s.tenant, event.PartitionKeyKey: s.key} {
		switch other, twice := metadata[name]; {
		case value == "":
		case twice && other != value:
			return eventSearchReport{}, command.Usage(fmt.Errorf("the %s is given twice, as %q and as %q", name, value, other))
		case !postgres.IsText(value):
			return eventSearchReport{}, command.Usage(fmt.Errorf("the %s %q must be UTF-8 text, as in the outbox", name, value))
		default:
			metadata[name] = value
		}
	}
	wanted, err := json.Marshal(metadata)
	if err != nil {
		return eventSearchReport{}, err
	}
	statement, args := eventSearchSQL, []any{s.topic, s.eventType, since, until, string(wanted), s.scan}
	if s.aggregate != "" {
		types, ids, err := d.aggregatesOf(ctx, s.aggregate)
		if err != nil {
			return eventSearchReport{}, err
		}
		statement, args = inspection.AggregateEventsSQL, append(args[:5], pq.Array(types), pq.Array(ids))
	}
	if s.discarded || s.id+s.uuid+s.correlation+s.cause != "" {
		ids, err := s.candidates(ctx, inspection.Search{DB: d.db, Schema: d.config.Schema})
		if err != nil {
			return eventSearchReport{}, err
		}
		statement, args = eventSearchIDsSQL, append(args[:5], pq.Array(ids), len(ids) >= maxCandidates)
	}
	return s.find(ctx, d, statement, append(args, s.limit+1)...)
}

// maxCandidates is how many events a search by id, header or discard passes on to the other conditions.
const maxCandidates = 20_000

func (s *eventSearch) candidates(ctx context.Context, search inspection.Search) (ids []string, err error) {
	switch {
	case s.discarded:
		return search.Discarded(ctx, maxCandidates)
	case s.id != "":
		return search.Starting(ctx, s.id, maxCandidates)
	case s.uuid != "":
		ids = []string{s.uuid} // a UUID is usually the event_id
	}
	found, err := having(ctx, search, inspection.Headers{Correlation: s.correlation, Cause: s.cause, UUID: s.uuid}, math.MaxInt)
	return append(ids, found...), err
}

// having returns the ids of events with these headers. It reads the outbox from its end, and steps limits the calls of search.Having.
func having(ctx context.Context, search inspection.Search, h inspection.Headers, steps int) (ids []string, err error) {
	for below := int64(math.MaxInt64); steps > 0 && below > 0 && len(ids) < maxCandidates && err == nil; steps-- {
		var found []string
		found, below, err = search.Having(ctx, h, below, maxCandidates-len(ids))
		ids = append(ids, found...)
	}
	return ids, err
}

func (s *eventSearch) find(ctx context.Context, d deadLetters, statement string, args ...any) (eventSearchReport, error) {
	report := eventSearchReport{Complete: true, Events: []foundEvent{}}
	err := postgres.Each(ctx, d.db, postgres.Statement(statement, d.config.Schema), args, func(scan postgres.Scan) error {
		var (
			more                             bool
			id, topic, eventType, agg, state *string
			version                          *int64
			written                          *time.Time
			tenant                           string
			key                              []byte
		)
		if err := scan(&more, &id, &topic, &eventType, &agg, &version, &written, &state, &tenant, &key, &report.SearchedSince); err != nil {
			return err
		}
		report.Complete = report.Complete && !more
		switch {
		case id == nil: // nothing was found
		case len(report.Events) == s.limit:
			report.Complete = false
		default:
			report.Events = append(report.Events, foundEvent{*id, *topic, *eventType, *agg, *version, written.UTC(), *state, tenant, command.TextOrBase64(key), key})
		}
		return nil
	})
	if err != nil {
		return eventSearchReport{}, err
	}
	report.Count, report.SearchedSince = len(report.Events), utc(report.SearchedSince)
	return report, nil
}

func (r eventSearchReport) show(t table.Writer) {
	t.AppendHeader(table.Row{"event_id", "topic", "type", "tenant", "key", "aggregate", "version", "written", "state"})
	for _, e := range r.Events {
		t.AppendRow(table.Row{e.EventID, e.Topic, e.Type, command.Brief(e.Tenant), keyCell(e.key), e.Aggregate, e.AggregateVersion, e.CreatedAt.Format(time.RFC3339), e.State})
	}
	if r.SearchedSince != nil {
		t.SetCaption("The search has read all events since %s. To look further back, raise --scan.", r.SearchedSince.Format(time.RFC3339))
	}
	more := ""
	if !r.Complete {
		more = "there may be more: raise --limit or --scan"
	}
	t.AppendFooter(table.Row{fmt.Sprintf("events: %d", r.Count), more})
}
