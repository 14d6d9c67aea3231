package stored_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/format/stored"
)

func TestAUUIDThatIsTheIDOfAnotherRowDoesNotNameThatRow(t *testing.T) {
	first, second := stored.Event{EventID: "a"}, stored.Event{EventID: "b", Metadata: []byte(`{"millrace_uuid": "a"}`)}
	msg, err := second.Message()
	require.NoError(t, err)
	require.Equal(t, "a", msg.UUID)
	require.True(t, second.IsRowOf(msg))
	require.False(t, first.IsRowOf(msg))
}

func TestTheLogNamesAStoredUUID(t *testing.T) {
	e := stored.Event{EventID: "a", Metadata: []byte(`{"original_millrace_uuid": "other", "millrace_uuid": "own"}`)}
	require.Equal(t, "own", e.LogFields()["message_uuid"])
	require.NotContains(t, (&stored.Event{EventID: "a"}).LogFields(), "message_uuid")
}
