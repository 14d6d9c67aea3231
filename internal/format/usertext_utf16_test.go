package format_test

import (
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/format/usertext"
)

func TestHalfACharacterOfUTF16IsNeverReplaced(t *testing.T) {
	t.Parallel()
	for _, half := range []string{"\xff\xfea\x00\x3d\xd8b\x00", "\xff\xfea\x00\x00\xdeb\x00", "\xfe\xff\x00a\xd8\x3d\x00b"} {
		text, err := usertext.ReadText("", strings.NewReader(half), 100)
		require.ErrorContains(t, err, "half a character")
		require.Equal(t, "a", string(text))
	}
	text, err := usertext.ReadText("", iotest.OneByteReader(strings.NewReader("\xff\xfe\x3d\xd8\x00\xde\xfd\xff")), 100)
	require.NoError(t, err)
	require.Equal(t, "\U0001F600\uFFFD", string(text))
}
