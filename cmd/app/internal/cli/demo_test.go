package cli_test

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/examples/orders"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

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

func demo(t *testing.T, name string, args ...string) *exec.Cmd {
	t.Helper()
	environment := append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+testkit.DSN(t))
	return command(t, name, environment, append([]string{"demo", "--json", "--orders", "60", "--state-dir", t.TempDir()}, args...)...)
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
