package recipes

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/outbox"
)

// ProfileTables has the table that requests write, and its read model.
const ProfileTables = `
	create table profile (id text primary key, name text not null);
	create table profile_view (id text primary key, name text not null, version bigint not null)`

// Profile is the whole state of a user's profile.
type Profile struct{ ID, Name string }

var saved = handlers.Event[Profile]{
	Topic: "profiles", Type: "profile.saved",
	Aggregate: "profile", AggregateID: func(p Profile) string { return p.ID },
}

// SaveProfile returns the version of its write. Give it to the client, which sends it with its next read.
func SaveProfile(ctx context.Context, db *sql.DB, events *outbox.ContextPublisher, p Profile) (version int64, err error) {
	err = outbox.JoinTx(ctx, db, func(ctx context.Context, tx *sql.Tx) (err error) {
		const save = "insert into profile values ($1, $2) on conflict (id) do update set name = excluded.name"
		if _, err := tx.ExecContext(ctx, save, p.ID, p.Name); err != nil {
			return err
		}
		if version, err = outbox.NextVersion(ctx, tx, saved.Aggregate, p.ID); err != nil {
			return err
		}
		return saved.Publish(ctx, events, p, event.Aggregate(saved.Aggregate, p.ID, version))
	})
	return version, err
}

// RegisterProfileView adds the consumer that keeps the read model, with the version of each row.
func RegisterProfileView(r handlers.Registrar) error {
	project := func(ctx context.Context, tx *sql.Tx, p Profile) error {
		e, err := handlers.EventFromContext(ctx)
		if err != nil {
			return err
		}
		_, err = tx.ExecContext(ctx, `insert into profile_view as v values ($1, $2, $3)
			on conflict (id) do update set name = excluded.name, version = excluded.version where v.version < excluded.version`,
			p.ID, p.Name, e.AggregateVersion)
		return err
	}
	return r.Consume("profile-view", handlers.ConsumerConfig{}, saved.On(project))
}

// ErrBehind means that the read model does not have the write yet.
var ErrBehind = errors.New("the read model is behind")

// ReadName waits until the read model has this version or a later one. After the patience has run out, it returns ErrBehind.
func ReadName(ctx context.Context, db *sql.DB, id string, version int64, patience time.Duration) (name string, err error) {
	late := time.After(patience)
	for pause := 5 * time.Millisecond; ; pause = min(2*pause, 100*time.Millisecond) {
		err := db.QueryRowContext(ctx, "select name from profile_view where id = $1 and version >= $2", id, version).Scan(&name)
		if !errors.Is(err, sql.ErrNoRows) {
			return name, err
		}
		select {
		case <-time.After(pause):
		case <-late:
			return "", ErrBehind
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}
