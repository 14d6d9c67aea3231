package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/config"
)

func TestPeersComeFromFileAndEnvironment(t *testing.T) {
	mail := write(t, "mail", "postgres://peer:example-secret@mail/mail\n")
	file := write(t, "c.yaml", `
peers:
  Shipping-EU:
    database_url: postgres://peer@shipping/eu
    schema: events
  mail:
    database_url_file: `+mail+`
  billing:
    database_url_file: `+mail+`
peers.billing.console_url: https://billing.example.com/millrace/
`)
	c, settings, err := config.Load(config.Sources{File: file, Environment: environment(
		"MILLRACE_PEERS_BILLING_DATABASE_URL=postgres://peer:example-secret@billing/billing?sslmode=disable",
		"millrace_peers_audit_log_database_url_file="+mail,
	)})
	require.NoError(t, err)
	require.Equal(t, []config.Peer{
		{Name: "audit_log", DatabaseURL: "postgres://peer:example-secret@mail/mail", Schema: "millrace", DatabaseURLFile: mail},
		{
			Name: "billing", DatabaseURL: "postgres://peer:example-secret@billing/billing?sslmode=disable", Schema: "millrace",
			ConsoleURL: "https://billing.example.com/millrace/",
		},
		{Name: "mail", DatabaseURL: "postgres://peer:example-secret@mail/mail", Schema: "millrace", DatabaseURLFile: mail},
		{Name: "shipping_eu", DatabaseURL: "postgres://peer@shipping/eu", Schema: "events"},
	}, c.Peers)
	require.Equal(t, "postgres://billing/billing", setting(t, settings, "peers.billing.database_url").Value)
	require.Equal(t, "file named by peers.mail.database_url_file", setting(t, settings, "peers.mail.database_url").Source)
	require.NotContains(t, fmt.Sprint(settings), "example-secret")
}

func TestAPeersMistakesAreNamedWithoutItsPassword(t *testing.T) {
	const address = "postgres://peer:hunter2@billing/billing"
	var many strings.Builder
	for n := range 65 {
		fmt.Fprintf(&many, "peers.p%d.database_url: postgres://peer@p/p\n", n)
	}
	type mistake struct{ file, variable, says string }
	mistakes := []mistake{
		{file: "peers.billing.database_url: " + address, says: "set MILLRACE_PEERS_BILLING_DATABASE_URL"},
		{file: "peers.billing.database_url: host=billing password=hunter2", says: "use postgres://"},
		{file: "peers.billing.database_url_file: " + address, says: "name a readable file"},
		{file: "peers.billing: {database_url: 'postgres://b/b', database_url_file: b}", says: "not both"},
		{file: "peers.billing.schema: events", says: "give the peer's database"},
		{file: "peers.billing.url: " + address, says: "a peer has the keys"},
		{file: "peers.billing: " + address, says: "a peer has the keys"},
		{file: "peers: [" + address + "]", says: "a peer has the keys"},
		{file: "peers:\n  " + address + ":", says: "line 2: a peer has the keys"},
		{file: many.String(), says: "at most 64 peers"},
		{variable: "MILLRACE_PEERS_BILLING=" + address, says: "a peer has the keys"},
		{variable: "MILLRACE_PEERS_BILLING_SCHEMA=" + address, says: "use lower-case letters"},
		{variable: "MILLRACE_PEERS_BILLING_CONSOLE_URL=https://ann:hunter2@billing.example.com", says: "without a login"},
		{variable: "MILLRACE_PEERS_BILLING_CONSOLE_URL=javascript:alert(1)", says: "use an address such as"},
	}
	for _, malformed := range []string{
		"host=billing password=hunter2", "peer:hunter2@billing", "postgres://peer:hunter2", "postgres://peer:1/hunter2@billing",
		"postgres://peer:hunter2%@billing/b", "postgres://peer:#hunter2@billing/b", "postgres:/b password=hunter2",
		"postgres://billing/b password=hunter2", "postgres://billing/b&password=hunter2", "postgres://billing/b?sslmode=disable?password=hunter2",
		"postgres://billing/b?sslmode=disable;password=hunter2",
	} {
		mistakes = append(mistakes, mistake{variable: "MILLRACE_PEERS_BILLING_DATABASE_URL=" + malformed, says: "use postgres://"})
	}
	for _, m := range mistakes {
		_, settings, err := config.Load(config.Sources{File: write(t, "c.yaml", m.file), Environment: environment(m.variable)})
		require.ErrorContains(t, err, m.says, m)
		require.NotContains(t, fmt.Sprint(err, settings), "hunter2", m)
	}
}
