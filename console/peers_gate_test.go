//go:build gate

package console_test

import (
	"database/sql"
	"fmt"
	"net/http"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestOneConsoleShowsItsPeers(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	shipping, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, shipping, `
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ('packer', 'e00000001', 'done', 'orders', '');
		insert into millrace.outbox (event_id, topic, event_type, payload, metadata)
		values ('parcel-1', 'parcels', 'parcel.packed', 'private', '{"causation_id": "e00000001"}');
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, payload, headers, error_class, last_error, fingerprint)
		values ('courier', 'parcel-1', 'dead', 'parcels', '', 'private', '{}', 'permanent', '<b>no address</b>', 'f1');
		insert into millrace.inbox_pause (consumer, actor, reason) values ('courier', 'ann', 'bad deploy')`)
	malformed, err := sql.Open("postgres", "postgres://peer:hunter2%@127.0.0.1/mail")
	require.NoError(t, err)
	defer malformed.Close()
	logger := watermill.NewCaptureLogger()
	s.serve(s.db, console.Config{Logger: logger, Peers: []console.Peer{
		{Name: "mail", DB: malformed},
		{Name: "shipping", DB: testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Peer)), ConsoleURL: "https://shipping.example.com/millrace"},
	}})

	for path, shows := range map[string][]string{
		"":          {"1 dead letter in the peer shipping", "The peer mail is unknown", "courier: paused"},
		"consumers": {"billing", "packer", "courier", "https://shipping.example.com/millrace/consumers"},
		"failures": {
			"no such customer", "no address", "./event?id=parcel-1", "https://shipping.example.com/millrace/failures?consumer=courier&group=f1&topic=parcels",
		},
		"event?id=e00000001": {"in billing", "in packer", "parcel.packed", "no address", "https://shipping.example.com/millrace/event?id=parcel-1"},
		"event?id=e00000002": {"No result from packer in shipping"},
		"event?id=parcel-1":  {"written", "in courier", "./event?id=e00000001"},
		"search?q=parcel":    {"./event?id=parcel-1"},
	} {
		page := s.get(path)
		for _, text := range append(shows, "the connection failed") {
			require.Contains(t, page, text, path)
		}
		require.NotRegexp(t, `hunter2|private|<b>no address|dlq-\w+\?[^"]*courier`, s.send(console.Operator, path, "").Body.String(), path)
	}
	require.Equal(t, "./event?id=parcel-1", s.send(console.Viewer, "search?q=parcel-1", "").Header().Get("Location"))
	require.Contains(t, s.expect(http.StatusServiceUnavailable, "event?id=absent", ""), "The peer mail is unknown")
	require.NotContains(t, fmt.Sprint(logger.Captured()), "hunter2")
}
