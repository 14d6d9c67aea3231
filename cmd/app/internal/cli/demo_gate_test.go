//go:build gate

package cli_test

import (
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/examples/orders"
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

	r.confirm("dlq-replay?consumer=order-projection&event=unlucky-1-create", "it works again")
	shows("search?q=unlucky-1", "done in order-projection")
	shows("search?q=live-1", "done in order-projection")
	r.stop(syscall.SIGINT, 130)
}

type demoReport struct {
	OK                 bool     `json:"ok"`
	Orders             int      `json:"orders"`
	RolledBack         int      `json:"rolled_back"`
	EventsCommitted    int      `json:"events_committed"`
	Published          int      `json:"published"`
	WireDuplicates     int      `json:"wire_duplicates"`
	Effects            int      `json:"effects"`
	DuplicatesAbsorbed int      `json:"duplicates_absorbed"`
	Retries            int      `json:"retries"`
	DeadLettered       int      `json:"dead_lettered"`
	Replayed           int      `json:"replayed"`
	Lost               int      `json:"lost"`
	Violations         []string `json:"violations"`
}

// demoFields are a contract.
var demoFields = []string{
	"dead_lettered", "duplicated_effects", "duplicates_absorbed", "effects", "events_committed", "lost", "ok", "orders",
	"published", "relays_killed", "reordered", "replayed", "retries", "rolled_back", "seconds", "services", "services.kafka",
	"services.postgres", "unexpected", "violations", "wire_duplicates", "wrong_balances",
}

// A user's cluster may have real consumer groups with the order service's names.
// This test is not parallel, because it lists every group of the shared broker.
func TestDemoLeavesOtherConsumerGroupsAlone(t *testing.T) {
	admin := testkit.Admin(t)
	topic := testkit.Topic(t, 1)
	names := []string{orders.ProjectionConsumer, orders.NotificationConsumer}
	for _, group := range names {
		offsets := kadm.Offsets{}
		offsets.AddOffset(topic, 0, 0, -1)
		require.NoError(t, admin.CommitAllOffsets(t.Context(), group, offsets))
	}
	done := run(t, demo(t, millrace, "--chaos=false", "--orders", "10", "--relays", "1"))
	require.Zero(t, done.code, "%s\n%s", done.stdout, done.stderr)
	groups, err := admin.ListGroups(t.Context())
	require.NoError(t, err)
	require.Subset(t, groups.Groups(), names)
	for _, group := range groups.Groups() {
		require.NotContains(t, group, "millrace-demo.")
	}
}
