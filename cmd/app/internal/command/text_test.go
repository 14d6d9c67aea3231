package command_test

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"unicode"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
)

func FuzzUsersTextStaysText(f *testing.F) {
	for _, seed := range []string{"\x1b[31mred\x1b[0m", "\u009b2J\u202e\x7f", "\U000e0041\\\u200d", "漢 é", "\xff\r\n"} {
		f.Add(seed)
	}
	hidden := func(r rune) bool { return r != '\n' && unicode.In(r, unicode.Cc, unicode.Cf) }
	f.Fuzz(func(t *testing.T, s string) {
		require.False(t, strings.ContainsFunc(command.Printable(s), hidden))
		require.NotContains(t, command.Brief(s), "\n")
		require.Less(t, len([]rune(command.Brief(strings.Repeat(s, 300)))), 300)

		var printed bytes.Buffer
		require.NoError(t, command.Encoder(&printed).Encode(s))
		require.False(t, strings.ContainsFunc(printed.String(), hidden))
		var read string
		require.NoError(t, json.Unmarshal(printed.Bytes(), &read))
		require.Equal(t, string([]rune(s)), read)
	})
}
