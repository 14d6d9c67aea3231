// Slower tests of this package run with: go test -tags gate,full ./internal/admin/health

package health_test

import (
	"database/sql"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/database/commandconn"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// patient is a system with three events, sent to one topic by one live relay that has all shards.
type patient struct {
	t        *testing.T
	db       *sql.DB
	dsn      string
	topic    string
	services health.Services
	config   health.Config
}

func newPatient(t *testing.T) *patient {
	t.Helper()
	db, dsn := testkit.MigratedDatabase(t)
	return newPatientOn(t, db, dsn)
}

func newPatientOn(t *testing.T, db *sql.DB, dsn string) *patient {
	t.Helper()
	client := testkit.Client(t)
	p := &patient{
		t: t, db: db, dsn: dsn, topic: testkit.Topic(t, 2),
		services: health.Services{DB: db, Kafka: client}, config: health.Config{DatabaseURL: dsn, DirectURL: dsn},
	}
	for id := range 3 {
		p.execute("insert into millrace.outbox (event_id, topic, payload) values ($1, $2, 'secret payload')", string(rune('a'+id)), p.topic)
	}
	p.execute(`insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version) select shard, position >> 10, array[position], array[-1], array[-1], array[1], 1 from millrace.outbox`)
	p.execute(`insert into millrace.outbox_relay (relay_id, name, lease_ms, lease_until) values ('00000000-0000-0000-0000-000000000001', 'r1', 10000, millrace.clock() + interval '1 d')`)
	p.execute(`update millrace.outbox_shard set relay_id = '00000000-0000-0000-0000-000000000001', claim_id = gen_random_uuid(), claim_version = 1`)
	return p
}

func (p *patient) execute(statement string, args ...any) {
	p.t.Helper()
	testkit.Exec(p.t, p.db, statement, args...)
}

// reopen uses new connections, for settings of the database or role to take effect.
func (p *patient) reopen(change func(*url.URL)) {
	p.t.Helper()
	parsed, err := url.Parse(p.dsn)
	require.NoError(p.t, err)
	if change != nil {
		change(parsed)
	}
	db := sql.OpenDB(commandconn.Connector{Address: parsed.String()})
	p.t.Cleanup(func() { db.Close() })
	p.services.DB = db
}

// set alters a setting of the database.
func (p *patient) set(setting, value string) {
	p.t.Helper()
	p.execute(`do $do$ begin execute format('alter database %I set ` + setting + ` = ` + strings.ReplaceAll(value, "'", "''") + `', current_database()); end $do$`)
	p.reopen(nil)
}

// alter changes a setting of the topic.
func (p *patient) alter(setting, value string) {
	p.t.Helper()
	testkit.AlterTopic(p.t, testkit.Kafka(p.t), p.topic, setting, value)
}

// examine makes all checks and returns them by name.
func (p *patient) examine() map[string]health.Result {
	p.t.Helper()
	list, err := health.Examine(p.t.Context(), p.services, p.config)
	require.NoError(p.t, err)
	checks := map[string]health.Result{}
	for _, c := range list {
		require.NotContains(p.t, checks, c.Name, "one finding a name")
		require.NotEmpty(p.t, c.Detail, c.Name)
		require.NotContains(p.t, c.Detail, "\n", c.Name)
		for _, secret := range []string{"example-password", "secret payload", "postgres://"} {
			require.NotContains(p.t, c.Detail, secret, c.Name)
		}
		checks[c.Name] = c
	}
	return checks
}

// becomes asserts that exactly these checks have changed their status.
func (p *patient) becomes(before map[string]health.Result, want map[string]health.Status) {
	p.t.Helper()
	require.Equal(p.t, want, p.changed(before))
}

func (p *patient) changed(before map[string]health.Result) map[string]health.Status {
	p.t.Helper()
	changed := map[string]health.Status{}
	for name, check := range p.examine() {
		if check.Status != before[name].Status {
			changed[name] = check.Status
		}
	}
	return changed
}

// role makes a role that has what its purpose needs and no more, and connects as it.
func (p *patient) role(purpose string) string {
	p.t.Helper()
	login, err := url.Parse(testkit.As(p.t, p.dsn, migrations.Purpose(purpose)))
	require.NoError(p.t, err)
	p.reopen(func(u *url.URL) { u.User = login.User })
	return login.User.Username()
}
