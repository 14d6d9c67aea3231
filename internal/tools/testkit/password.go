package testkit

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Passwords draws n passwords from all printable ASCII characters, with many that have a meaning in an address. Each call returns the
// same ones.
func Passwords(n int) (passwords []string) {
	const meaningful = `@/?#:&=% +'\,;[`
	random := rand.New(rand.NewPCG(1, 2))
	for range n {
		password := make([]byte, 10+random.IntN(12))
		for i := range password {
			password[i] = byte(' ' + random.IntN('~'-' '+1))
			if random.IntN(10) == 0 {
				password[i] = meaningful[random.IntN(len(meaningful))]
			}
		}
		passwords = append(passwords, string(password))
	}
	return passwords
}

// Spelling is one way to write an address with a password.
type Spelling struct {
	Address string
	// Proper means that the password is escaped. Otherwise the address may name any host, so check it before you connect.
	Proper bool
}

// Spellings writes the address of dsn with another login, in each form: with the password in the URL's login, as a parameter, and in a
// list of keys and values.
func Spellings(t testing.TB, dsn, user, password string) (spellings []Spelling) {
	t.Helper()
	server, err := url.Parse(dsn)
	require.NoError(t, err)
	add := func(format, escaped string) {
		spellings = append(spellings, Spelling{fmt.Sprintf(format, escaped), true}, Spelling{fmt.Sprintf(format, password), false})
	}
	encoded := strings.ReplaceAll(url.QueryEscape(password), "+", "%20")
	quoted := "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(password) + "'"
	add("postgres://"+user+":%s@"+server.Host+server.Path+"?sslmode=disable", encoded)
	add("postgres://"+server.Host+server.Path+"?user="+user+"&password=%s&sslmode=disable", encoded)
	add("host="+server.Hostname()+" port="+server.Port()+" dbname="+server.Path[1:]+" user="+user+" password=%s sslmode=disable", quoted)
	return spellings
}

// NoPartOf fails if text has four consecutive characters of the password.
func NoPartOf(t testing.TB, password, text string) {
	t.Helper()
	for i := range len(password) - 3 {
		require.NotContains(t, text, password[i:i+4], "a part of the password %q", password)
	}
}
