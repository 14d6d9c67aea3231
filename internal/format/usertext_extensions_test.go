package format_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/format/usertext"
)

func TestExtensionValuesMayHaveCommasAndSpaces(t *testing.T) {
	for text, want := range map[string]map[string]string{
		"":                           {},
		" a = 1 ,, b=x==, ":          {"a": "1", "b": "x=="},
		"pools=pool-a, pool-b,id=1":  {"pools": "pool-a, pool-b", "id": "1"},
		`subject=cn=Ann Lee\,ou=pay`: {"subject": "cn=Ann Lee,ou=pay"},
		"a":                          nil,
		"a=":                         nil,
		"a=1,a=2":                    nil,
		"a=1,b2=2":                   nil,
		"auth=1":                     nil,
		"a=1\x01b=2":                 nil,
	} {
		got, err := usertext.Extensions(text)
		require.Equal(t, want, got, text)
		require.Equal(t, want == nil, err != nil, text)
	}
}

func FuzzExtensionsCanBeWrittenAgain(f *testing.F) {
	f.Add(`a=1, 2,b=x\,y=z`)
	f.Fuzz(func(t *testing.T, text string) {
		values, _ := usertext.Extensions(text) // none after an error
		for name, value := range values {
			require.NotContains(t, name+value, "\x01")
			again, err := usertext.Extensions(name + "=" + strings.ReplaceAll(value, ",", `\,`))
			require.NoError(t, err)
			require.Equal(t, map[string]string{name: value}, again)
		}
	})
}
