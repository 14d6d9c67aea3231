package console_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
)

func TestJSONWithWindowsLineEndsIsEditedAsText(t *testing.T) {
	t.Parallel()
	s := newSite(t, 10)
	s.exec(`update millrace.inbox set payload = convert_to(E'{\r\n"n": 1}\r\n', 'UTF8') where state = 'dead'`)
	require.Contains(t, s.get("dlq-correct?consumer=billing&event=e00000010"), `"n": 1`)
}

func TestAMountPathWithoutItsSlashIsRedirected(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	handler := s.handler
	s.handler = http.StripPrefix("/admin/millrace", handler)
	require.Equal(t, "./millrace/?hours=6", s.send(console.Viewer, "admin/millrace?hours=6", "").Header().Get("Location"))
	s.get("admin/millrace/")
	s.handler = http.StripPrefix("/admin/millrace/", handler)
	s.get("admin/millrace/")
}

func TestAnEventSaysThatItWaitsForItsConsumer(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec(`update millrace.inbox set state = 'parked', due_at = now() + case event_id when 'e00000010' then interval '-1h' else '1h' end
		where state = 'dead'`)
	require.Contains(t, s.get("event?id=e00000010"), "check that billing is running")
	require.NotContains(t, s.get("event?id=e00000020"), "is running")
}

func TestTheListMarksEventsThatWereReplayed(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec("update millrace.inbox set replays = 2 where event_id = 'e00000010'")
	page := s.get("failures")
	require.Regexp(t, `customer: 10 <span[^>]*>replayed 2 times`, page)
	require.NotContains(t, page, "replayed 0")
}

func TestARefusedChangeAlsoSaysWhyItHasNoPreview(t *testing.T) {
	t.Parallel()
	s := newSite(t, 10)
	require.Regexp(t, `Give a reason.*must be a whole number`, s.expect(http.StatusConflict, "outbox-confirm?topic=orders", "confirm=1&partitions=x"))
}

func TestAPreviewWarnsOfAConsumerThatMayNotReadItsInbox(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.parkCall("e00000010")
	for _, path := range []string{"dlq-replay?consumer=billing", "dlq-retry?state=waiting&consumer=billing"} {
		require.Contains(t, s.get(path), "billing has not declared itself", path)
	}
}
