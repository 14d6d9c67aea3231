package web_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/web"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/internal/testkit"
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
		require.NoError(t, web.Serve(t.Context(), db, c.settings, console.Config{Logger: logger}, "ann", func(context.Context) error {
			address := fmt.Sprint(logger.Captured()[watermill.InfoLogLevel][0].Fields["url"])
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
