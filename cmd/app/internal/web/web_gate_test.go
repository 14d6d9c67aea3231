//go:build gate

package web_test

import (
	"context"
	"database/sql"
	"encoding/base64"
	"net/http"
	"net/http/httputil"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/web"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestLoginByHostNameOrPassword(t *testing.T) {
	db := testkit.Migrated(t)
	both := config.Console{Password: "operator-example", ViewerPassword: "viewer-example"}
	for _, c := range []struct {
		settings             config.Console
		host, name, password string
		read, change         int
	}{
		{config.Console{}, "localhost:8480", "", "", 200, 200},
		{config.Console{}, "[::1]", "", "", 200, 200},
		{config.Console{}, "shop.example", "ann", "", 403, 403},
		{config.Console{}, "127.0.0.1.shop.example:8480", "", "", 403, 403},
		{both, "localhost", "ann", "wrong", 401, 401},
		{both, "localhost", " ", both.Password, 401, 401},
		{both, "shop.example", "ann", both.Password, 200, 200},
		{both, "shop.example", "bob", both.ViewerPassword, 200, 403},
		{config.Console{ViewerPassword: both.ViewerPassword}, "localhost", "ann", "", 401, 401},
	} {
		logger := watermill.NewCaptureLogger()
		c.settings.Listen = "127.0.0.1:0"
		require.NoError(t, web.Serve(t.Context(), db, c.settings, console.Config{Logger: logger}, "ann", func(_ context.Context, address string) error {
			require.Equal(t, address, logger.Captured()[watermill.InfoLogLevel][0].Fields["url"])
			for path, want := range map[string]int{"audit": c.read, "outbox-pause": c.change} {
				request, err := http.NewRequest(http.MethodGet, address+path, nil)
				require.NoError(t, err)
				request.Host, request.Close = c.host, true
				request.SetBasicAuth(c.name, c.password)
				response, err := http.DefaultClient.Do(request)
				require.NoError(t, err)
				require.NoError(t, response.Body.Close())
				require.Equal(t, want, response.StatusCode, "%s %+v", path, c)
			}
			return nil
		}))
	}
}

// client sends requests to a console that runs.
type client struct {
	t       *testing.T
	address string
	logger  *watermill.CaptureLoggerAdapter
}

func serve(t *testing.T, db *sql.DB, settings config.Console, use func(client)) {
	logger := watermill.NewCaptureLogger()
	settings.Listen = "127.0.0.1:0"
	require.NoError(t, web.Serve(t.Context(), db, settings, console.Config{Logger: logger}, "local", func(_ context.Context, address string) error {
		use(client{t, address, logger})
		return nil
	}))
}

// get returns the status, the headers and the body as one text.
func (c client) get(path string, header ...string) string {
	request, err := http.NewRequest(http.MethodGet, c.address+path, nil)
	require.NoError(c.t, err)
	request.Close = true
	for pair := range slices.Chunk(header, 2) {
		request.Header.Add(pair[0], pair[1])
	}
	response, err := http.DefaultClient.Do(request)
	require.NoError(c.t, err)
	defer response.Body.Close()
	text, err := httputil.DumpResponse(response, true)
	require.NoError(c.t, err)
	return strings.TrimPrefix(string(text), "HTTP/1.1 ")
}

func (c client) errors() []watermill.CapturedMessage {
	return c.logger.Captured()[watermill.ErrorLogLevel]
}

func basic(password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte("ann:"+password))
}

func TestAProxyWithoutAPasswordIsReported(t *testing.T) {
	db := testkit.Migrated(t)
	serve(t, db, config.Console{}, func(c client) {
		require.Contains(t, c.logger.Captured()[watermill.InfoLogLevel][1].Msg, "no password")
		require.Contains(t, c.get("audit"), `class="environment">`+testkit.Scan[string](t, db, "select current_database()"))
		require.Empty(t, c.errors())
		for range 2 {
			require.Regexp(t, "^200", c.get("outbox-pause", "X-Forwarded-For", "192.0.2.1"))
		}
		require.Len(t, c.errors(), 1)
	})
	serve(t, db, config.Console{ReadOnly: true, Environment: "staging"}, func(c client) {
		require.Regexp(t, "(?s)^200.*<title>Audit · staging", c.get("audit", "X-Forwarded-For", "192.0.2.1"))
		require.Regexp(t, "^403", c.get("outbox-pause"))
		require.Empty(t, c.errors())
	})
}

func TestOnlyATrustedProxyNamesTheUser(t *testing.T) {
	db := testkit.Migrated(t)
	const header = "X-Forwarded-User"
	serve(t, db, config.Console{UserHeader: header, TrustedProxies: "127.0.0.1"}, func(c client) {
		require.Contains(t, c.get("outbox-pause?topic=orders", header, "bob"), "audit under “bob”")
		require.Regexp(t, "^403", c.get("audit"))
		require.Regexp(t, "^403", c.get("audit", header, "eve", header, "bob"))
		require.Empty(t, c.errors())
	})
	serve(t, db, config.Console{UserHeader: header, TrustedProxies: "192.0.2.0/24"}, func(c client) {
		require.Regexp(t, "^403", c.get("audit", header, "bob"))
	})
	serve(t, db, config.Console{UserHeader: header, TrustedProxies: "127.0.0.0/8", Password: "operator-example"}, func(c client) {
		require.Regexp(t, "^401", c.get("audit", header, "bob"))
		require.Contains(t, c.get("outbox-pause?topic=orders", header, "bob", "Authorization", basic("operator-example")), "audit under “bob”")
	})
}

func TestWrongPasswordsAreLoggedAndSlowedTogether(t *testing.T) {
	serve(t, testkit.Migrated(t), config.Console{Password: "operator-example", ViewerPassword: "viewer-example"}, func(c client) {
		require.Regexp(t, "^401", c.get("audit"), "a browser first asks without a password")
		cookie := regexp.MustCompile(`Set-Cookie: ([^;]*)`).FindStringSubmatch(c.get("audit", "Authorization", basic("viewer-example")))[1]
		require.Regexp(t, "^401", c.get("audit", "Cookie", cookie))
		require.Empty(t, c.errors())

		began := time.Now()
		var guesses sync.WaitGroup
		for range 3 {
			guesses.Go(func() { assert.Regexp(t, "^401", c.get("audit", "Authorization", basic("a-guess"), "Cookie", cookie)) })
		}
		require.Regexp(t, "^200", c.get("audit", "Authorization", basic("viewer-example"), "Cookie", cookie))
		guesses.Wait()
		require.GreaterOrEqual(t, time.Since(began), 1500*time.Millisecond)
		require.Len(t, c.errors(), 3)
		require.Equal(t, watermill.LogFields{"address": "127.0.0.1", "user": `"ann"`}, c.errors()[0].Fields)
	})
}

func TestSettingsThatWouldNotProtectAreRefused(t *testing.T) {
	for settings, problem := range map[string]string{
		"LISTEN=:8480 READ_ONLY=true HIDE_PAYLOADS=true":                 "",
		"LISTEN=:8480 USER_HEADER=X-User TRUSTED_PROXIES=10.0.0.0/8,::1": "",
		"USER_HEADER=X-User":                               "set console.trusted_proxies",
		"TRUSTED_PROXIES=10.0.0.1":                         "set console.user_header",
		"USER_HEADER=X-User TRUSTED_PROXIES=proxy.example": "must be an IP address",
		"USER_HEADER=X-User: TRUSTED_PROXIES=10.0.0.1":     "name of a header",
	} {
		_, _, err := config.Load(config.Sources{Environment: strings.Fields(strings.ReplaceAll(" "+settings, " ", " MILLRACE_CONSOLE_"))})
		if problem == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, problem)
		}
	}
}

func TestOnlyLoopbackNeedsNoPassword(t *testing.T) {
	for _, c := range []struct{ listen, password, problem string }{
		{"localhost:8480", "", ""},
		{":8480", "operator-example", ""},
		{":8480", "", "MILLRACE_CONSOLE_PASSWORD"},
		{"0.0.0.0:8480", "", "MILLRACE_CONSOLE_PASSWORD"},
		{":8480", "short", "at least 12"},
	} {
		_, _, err := config.Load(config.Sources{Environment: []string{"MILLRACE_CONSOLE_LISTEN=" + c.listen, "MILLRACE_CONSOLE_PASSWORD=" + c.password}})
		if c.problem == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, c.problem)
		}
	}
}
