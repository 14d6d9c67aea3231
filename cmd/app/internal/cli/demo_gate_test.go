//go:build gate

package cli_test

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestARepairFinishesInTheLivingDemo(t *testing.T) {
	t.Parallel()
	// With its own services, the demo shares no topic with the other demos.
	r := &relay{t: t, log: t.TempDir() + "/log", cmd: command(t, millrace, nil,
		"demo", "--console", "--console-listen", "127.0.0.1:0", "--orders", "10", "--relays", "1", "--state-dir", testkit.StateDir(t))}
	log, err := os.Create(r.log)
	require.NoError(t, err)
	r.cmd.Stdout, r.cmd.Stderr = log, log
	require.NoError(t, r.cmd.Start())
	require.NoError(t, log.Close())
	open := regexp.MustCompile(`Watch it at (\S+)`)
	require.Eventually(t, func() bool { return open.MatchString(r.text()) }, 2*time.Minute, 20*time.Millisecond)
	r.base = open.FindStringSubmatch(r.text())[1]
	shows := func(path, text string) {
		t.Helper()
		require.Eventually(t, func() bool {
			_, page := r.get(path)
			return strings.Contains(page, text)
		}, time.Minute, 200*time.Millisecond, "%s lacks %s", path, text)
	}
	shows("", "<h2>4 dead letters in ")

	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.PostForm(r.base+"dlq-replay?consumer=order-projection&event=unlucky-1-create", map[string][]string{"confirm": {"1"}, "reason": {"it works again"}})
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	shows("search?q=unlucky-1", "done in order-projection")
	shows("search?q=live-1", "done in order-projection")
	r.stop(syscall.SIGINT, 130)
}
