package health

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/admin/peers"
	"github.com/millrace-go/millrace/internal/admin/reading"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/database/privilege"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/migrations"
)

// Peer is the inbox of another service.
type Peer struct {
	peers.Inbox
	Lines []Consumer // Inbox.Consumers, with what Kafka knows
}

// NewPeers compares the peers' consumers with Kafka. It calls ask only if there are any. The result is useful after ask's error too.
func NewPeers(inboxes []peers.Inbox, ask func([]Consumer) (Kafka, error)) (all []Peer, err error) {
	var consumers []Consumer
	for _, in := range inboxes {
		if in.State == peers.Same {
			continue
		}
		peer := Peer{Inbox: in}
		for _, one := range in.Consumers {
			peer.Lines = append(peer.Lines, Consumer{
				Name: one.Name, Topic: one.Topic, State: "unknown", LastActive: one.LastActive, Parked: one.Parked, Blocked: one.Blocked, Dead: one.Dead,
			})
		}
		all, consumers = append(all, peer), append(consumers, peer.Lines...)
	}
	var k Kafka
	if len(consumers) > 0 {
		k, err = ask(consumers)
	}
	for _, peer := range all {
		for n := range peer.Lines {
			one := &peer.Lines[n]
			if k.answered {
				one.compare(k, one.LastActive != nil && time.Since(*one.LastActive) < standstill)
			}
			if peer.Consumers[n].Paused && one.State != "lost events" {
				one.State = "paused"
			}
		}
	}
	return all, err
}

// ofPeers keeps the verdict from saying that all is well while a peer needs a person, or may need one.
func (s situation) ofPeers() (found []Concern) {
	for _, peer := range s.others {
		add := func(title, detail, page string) {
			found = append(found, Concern{Tone: "warn", Title: title, Detail: detail, Link: link(page), Command: "lag",
				Outlook: "When the people of that service have fixed it."})
		}
		if peer.State == peers.Unknown {
			add("The peer "+peer.Name+" is unknown", "Its consumers cannot be read: "+peer.Detail+".", "consumers")
		}
		if n := slices.IndexFunc(peer.Lines, func(c Consumer) bool { return c.State == "lost events" || c.State == "away" && c.Lag > 0 }); n >= 0 {
			add(peer.Lines[n].Name+" in the peer "+peer.Name+": "+peer.Lines[n].State, "It has not read all events of its topic.", "consumers")
		}
		if peer.Dead > 0 {
			add(prose.Count(peer.Dead, "dead letter")+" in the peer "+peer.Name, "They are repaired in that service's console.", "failures")
		}
	}
	return found
}

const peerTablesSQL = `select c.relname from pg_class c join pg_namespace n on n.oid = c.relnamespace where n.nspname = $1::text and c.relkind in ('r', 'v')`

// peers examines all peers at the same time. Each has Config.Timeout for itself, so a silent one hides no other.
func (e *examination) peers(ctx context.Context) []Result {
	survey, err := peers.Begin(ctx, peers.Database{}, e.Peers, e.config.Timeout)
	if err != nil {
		return []Result{e.skip(ctx, err).as("peer")}
	}
	var mu sync.Mutex
	asked := map[*peers.Contact][]Result{}
	err = survey.Ask(ctx, func(ctx context.Context, c *peers.Contact) error {
		there := &examination{DB: c.DB, config: Config{Schema: c.Schema}}
		answers := []Result{
			ok("version %d, which this program can read", c.Format).as("peer.format:" + c.Name),
			there.peerPrivileges(ctx).as("peer.rights:" + c.Name), peerClock(c).as("peer.clock:" + c.Name),
		}
		mu.Lock()
		defer mu.Unlock()
		asked[c] = answers
		return there.err
	})
	if err != nil {
		return []Result{e.skip(ctx, err).as("peer")}
	}
	var found []Result
	for _, c := range survey.Peers {
		reach, status := "peer.reachable:"+c.Name, c.Status()
		answers := ok("it answers").as(reach)
		switch state := postgres.State(c.Err); {
		case status.State == peers.Same:
			found = append(found, ok("%s, so it is left out", status.Detail).as(reach))
		case c.Err == nil:
			found = append(append(found, answers), asked[c]...)
		case state == postgres.InsufficientPrivilege:
			found = append(found, answers, failed("%s", status.Detail).as("peer.rights:"+c.Name))
		case errors.Is(c.Err, postgres.ErrOldPeer), state == postgres.UndefinedTable, state == postgres.UndefinedSchema:
			found = append(found, answers, failed("%s", status.Detail).as("peer.format:"+c.Name))
		default:
			found = append(found, failed("%s. Its consumers are unknown until it answers, and retention keeps their events", status.Detail).as(reach))
		}
	}
	return found
}

// peerPrivileges checks the role on the tables that the peer's format has.
func (e *examination) peerPrivileges(ctx context.Context) Result {
	tables := e.rows(ctx, reading.Column[string], peerTablesSQL, e.config.Schema)
	needed := slices.DeleteFunc(privilege.Of(migrations.Peer), func(r privilege.Privilege) bool { return !slices.Contains(tables, r.Object) })
	lacking := e.gaps(ctx, needed).Names()
	var superuser, owner bool
	e.row(ctx, e.file("role"), e.config.Schema)(new(string), &superuser, &owner)
	switch {
	case len(lacking) > 0:
		return failed(`the role lacks %s: there, run "millrace migrate grants --peer ROLE"`, strings.Join(lacking, ", "))
	case superuser || owner:
		return warning(`the role can change and drop the peer's tables: use one from "millrace migrate grants --peer ROLE"`)
	}
	return ok("the role has all peer privileges")
}

func peerClock(c *peers.Contact) Result {
	if c.Skew.Abs() > maxSkew {
		return warning("its clock is %s off this machine's, so the times in a trace do not compare: synchronise both", c.Skew.Round(time.Millisecond))
	}
	return ok("its clock and this machine's agree within %s", maxSkew)
}
