package witness

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/format.sql
	formatSQL string
	//go:embed sql/identity.sql
	identitySQL string
	//go:embed sql/readers.sql
	readersSQL string
	//go:embed sql/rows.sql
	rowsSQL string
)

// ErrOtherServer means that two answers of one run came from different servers, or from before and after a restart.
const ErrOtherServer = Unreachable("it restarted during the run, or its address leads to several servers")

// lookups is how many events one statement looks up, so that a cold disk does not exceed Peer.Timeout.
const lookups = 2000

// Peer is the database of another service. Its readers are called "Name/consumer".
type Peer struct {
	Name    string
	DB      *sql.DB
	Schema  string
	Timeout time.Duration // of each transaction
	// Committed returns a group's offsets in a topic, or none if they cannot be known.
	Committed func(ctx context.Context, group, topic string) (map[int32]int64, error)

	facts
	topics map[string]string
	passed map[Reader]map[int32]int64
}

// facts is the result of format.sql.
type facts struct {
	Format   int    `json:"format"`
	Identity string `json:"identity"`
	Standby  bool   `json:"standby"`
	// UntracedUntil is when the peer began to record its purges, if it was in use before.
	UntracedUntil *time.Time `json:"untraced_until"`
}

// Identity returns the Mark.Identity that a database has as a peer.
func Identity(ctx context.Context, db *sql.DB, schema string) (identity string, err error) {
	err = postgres.QueryRow(ctx, db, postgres.Statement(identitySQL, schema)).Scan(&identity)
	return identity, err
}

// Open implements Witness.
func (p *Peer) Open(ctx context.Context, topics map[string]string, then Mark) (Account, error) {
	p.facts, p.topics, p.passed = facts{}, topics, map[Reader]map[int32]int64{}
	if err := p.read(ctx, &p.facts, formatSQL); err != nil {
		return Account{}, err
	}
	if p.Format < postgres.OldestFormat {
		return Account{}, Unreachable(postgres.ErrOldPeer.Error())
	}
	seals, err := json.Marshal(then.Seals)
	if err != nil {
		return Account{}, err
	}
	var found struct {
		Sealed  bool `json:"sealed"`
		Readers []struct {
			Reader
			Retired bool  `json:"retired"`
			Seal    *Seal `json:"seal"`
		} `json:"readers"`
	}
	if err := p.read(ctx, &found, readersSQL, pq.Array(slices.Collect(maps.Keys(topics))), string(seals)); err != nil {
		return Account{}, err
	}
	account := Account{Format: p.Format, Mark: Mark{Identity: p.Identity}, Changed: then.Identity != "" && (then.Identity != p.Identity || !found.Sealed)}
	for _, r := range found.Readers {
		r.Name = p.Name + "/" + r.Name
		if r.Retired {
			account.Retired = append(account.Retired, r.Reader)
			continue
		}
		account.Readers = append(account.Readers, r.Reader)
		if r.Seal != nil {
			account.Mark.Seals = append(account.Mark.Seals, *r.Seal)
		}
	}
	account.Mark.Owed, err = p.owed(ctx, account.Readers)
	return account, err
}

// owed counts the events that these readers have skipped, and now have a route for.
func (p *Peer) owed(ctx context.Context, readers []Reader) (owed []roster.Skipped, err error) {
	all, err := inPeer(ctx, p, func(ctx context.Context, tx *sql.Tx) ([]roster.Skipped, error) { return roster.Owed(ctx, tx, p.Schema) })
	for _, s := range all {
		s.Consumer = p.Name + "/" + s.Consumer
		if slices.ContainsFunc(readers, func(r Reader) bool { return r.Name == s.Consumer && r.Topic == s.Topic }) {
			owed = append(owed, s)
		}
	}
	return owed, err
}

// States implements Witness. The order of its reads matters. A row commits before the offset passes it, and a purge is recorded when
// the row goes. So it reads the offsets first, then the rows, and the purges last.
func (p *Peer) States(ctx context.Context, reader Reader, events []Event) ([]string, error) {
	consumer := strings.TrimPrefix(reader.Name, p.Name+"/")
	passed, err := p.passedBy(ctx, consumer, reader.Topic)
	if err != nil {
		return nil, err
	}
	states := make([]string, 0, len(events))
	for some := range slices.Chunk(events, lookups) {
		ids := make([]string, len(some))
		for i, e := range some {
			ids[i] = e.ID
		}
		var found struct {
			Identity string   `json:"identity"`
			States   []string `json:"states"`
		}
		if err := p.read(ctx, &found, rowsSQL, consumer, pq.Array(ids)); err != nil {
			return nil, err
		}
		if found.Identity != p.Identity {
			return nil, ErrOtherServer
		}
		states = append(states, found.States...)
	}
	if !slices.Contains(states, Awaiting) {
		return states, nil
	}
	absences := absences{topicID: p.topics[reader.Topic], passed: passed, untracedUntil: p.UntracedUntil}
	if err := p.read(ctx, &absences, absencesSQL, consumer, reader.Topic, p.topics[reader.Topic]); err != nil {
		return nil, err
	}
	for i, e := range events {
		if states[i] == Awaiting {
			states[i] = absences.state(e)
		}
	}
	return states, nil
}

// read runs a statement that returns one JSON document.
func (p *Peer) read(ctx context.Context, into any, statement string, args ...any) error {
	document, err := inPeer(ctx, p, func(ctx context.Context, tx *sql.Tx) (document []byte, err error) {
		err = tx.QueryRowContext(ctx, p.query(statement), args...).Scan(&document)
		return document, err
	})
	if err != nil {
		return err
	}
	return json.Unmarshal(document, into)
}

// inPeer asks a question in a read-only transaction, whose limits end it if this side goes away.
func inPeer[T any](ctx context.Context, p *Peer, question func(context.Context, *sql.Tx) (T, error)) (none T, err error) {
	bounded, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	limited := postgres.Tx{ReadOnly: true, Idle: p.Timeout, Statement: p.Timeout, Planning: postgres.IndexScans}
	// With an Attend of its own, a lost connection to the peer does not end the caller's work.
	answer, err := postgres.Attend(bounded, func(ctx context.Context) (answer T, err error) {
		err = limited.Run(ctx, p.DB, func(tx *sql.Tx) (err error) {
			answer, err = question(ctx, tx)
			return err
		})
		return answer, err
	})
	switch {
	case err == nil:
		return answer, nil
	case ctx.Err() != nil:
		return none, ctx.Err()
	case bounded.Err() != nil:
		return none, Unreachable(fmt.Sprintf("it did not answer within %s", p.Timeout))
	}
	return none, Unreachable(postgres.DescribePeer(err))
}

func (p *Peer) query(statement string) string {
	return postgres.Statement(strings.ReplaceAll(statement, "{{identity}}", identitySQL), p.Schema)
}
