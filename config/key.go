package config

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/suggest"
	"github.com/millrace-go/millrace/internal/format/usertext"
)

// key describes one setting: its field in Config and its allowed values.
type key struct {
	name    string // as in the file: "relay.poll_interval"
	initial any    // the default; its type is the setting's
	secret  bool   // never shown, never in the file, and also readable from the file that <name>_FILE names
	word    bool   // the value is a keyword, so its case means nothing
	target  func(*Config) any
	check   func(value any) string // "" or what is wrong with the value
}

// environment returns the name of the key's variable, such as "MILLRACE_RELAY_POLL_INTERVAL".
func (k key) environment() string {
	return Prefix + strings.ToUpper(strings.ReplaceAll(k.name, ".", "_"))
}

// isDatabase reports whether the value is the address of a database, which is secret only in its login.
func (k key) isDatabase() bool { return strings.HasSuffix(k.name, "database_url") }

// Prefix begins the name of every environment variable that Load reads.
const Prefix = "MILLRACE_"

// keys are all settings but those of peers, in the order they are shown.
var keys = []key{
	{name: "database_url", initial: "", secret: true, target: func(c *Config) any { return &c.DatabaseURL }, check: databaseURL},
	{name: "schema", initial: postgres.DefaultSchema, target: func(c *Config) any { return &c.Schema }, check: schemaName},
	{name: "broker", initial: "kafka", target: func(c *Config) any { return &c.Broker }, word: true, check: oneOf("kafka", PostgresBroker, OtherBroker)},

	{name: "kafka.brokers", initial: []string(nil), target: func(c *Config) any { return &c.Kafka.Brokers }, check: brokers},
	{name: "kafka.client_id", initial: "millrace", target: func(c *Config) any { return &c.Kafka.ClientID }, check: notEmpty},
	{name: "kafka.tls.enabled", initial: false, target: func(c *Config) any { return &c.Kafka.TLS.Enabled }},
	{name: "kafka.tls.ca_file", initial: "", target: func(c *Config) any { return &c.Kafka.TLS.CAFile }, check: readable},
	{name: "kafka.tls.cert_file", initial: "", target: func(c *Config) any { return &c.Kafka.TLS.CertFile }, check: readable},
	{name: "kafka.tls.key_file", initial: "", target: func(c *Config) any { return &c.Kafka.TLS.KeyFile }, check: readable},
	{name: "kafka.tls.server_name", initial: "", target: func(c *Config) any { return &c.Kafka.TLS.ServerName }},
	{name: "kafka.allow_clear_text", initial: false, target: func(c *Config) any { return &c.Kafka.AllowClearText }},
	{name: "kafka.sasl.mechanism", initial: "", target: func(c *Config) any { return &c.Kafka.SASL.Mechanism }, word: true, check: oneOf("", "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "AWS_MSK_IAM")},
	{name: "kafka.sasl.username", initial: "", target: func(c *Config) any { return &c.Kafka.SASL.Username }},
	{name: "kafka.sasl.password", initial: "", secret: true, target: func(c *Config) any { return &c.Kafka.SASL.Password }},
	{name: "kafka.sasl.command", initial: "", target: func(c *Config) any { return &c.Kafka.SASL.Command }},
	{name: "kafka.sasl.token_url", initial: "", target: func(c *Config) any { return &c.Kafka.SASL.TokenURL }, check: tokenURL},
	{name: "kafka.sasl.scope", initial: "", target: func(c *Config) any { return &c.Kafka.SASL.Scope }},
	{name: "kafka.sasl.extensions", initial: "", target: func(c *Config) any { return &c.Kafka.SASL.Extensions }, check: extensions},
	{name: "kafka.compression", initial: "none", target: func(c *Config) any { return &c.Kafka.Compression }, word: true, check: oneOf("none", "gzip", "snappy", "lz4", "zstd")},
	{name: "kafka.partitioner", initial: "", target: func(c *Config) any { return &c.Kafka.Partitioner }, word: true, check: oneOf("", "java", "sarama")},
	{name: "kafka.max_message_bytes", initial: 1_048_588, target: func(c *Config) any { return &c.Kafka.MaxMessageBytes }, check: between(1024, 1<<30)},
	{name: "kafka.max_request_bytes", initial: 0, target: func(c *Config) any { return &c.Kafka.MaxRequestBytes }, check: requestBytes},
	{name: "kafka.delivery_timeout", initial: time.Minute, target: func(c *Config) any { return &c.Kafka.DeliveryTimeout }, check: wholeMilliseconds(time.Second)},
	{name: "kafka.allow_moved_keys", initial: false, target: func(c *Config) any { return &c.Kafka.AllowMovedKeys }},
	{name: "kafka.create_topics", initial: false, target: func(c *Config) any { return &c.Kafka.CreateTopics }},

	{name: "relay.name", initial: "", target: func(c *Config) any { return &c.Relay.Name }},
	{name: "relay.lease", initial: 10 * time.Second, target: func(c *Config) any { return &c.Relay.Lease }, check: wholeMilliseconds(500 * time.Millisecond)},
	{name: "relay.poll_interval", initial: time.Second, target: func(c *Config) any { return &c.Relay.PollInterval }, check: wholeMilliseconds(time.Millisecond)},
	{name: "relay.wake_up", initial: true, target: func(c *Config) any { return &c.Relay.WakeUp }},
	{name: "relay.batch_size", initial: 2000, target: func(c *Config) any { return &c.Relay.BatchSize }, check: positive},
	{name: "relay.max_in_flight", initial: 4, target: func(c *Config) any { return &c.Relay.MaxInFlight }, check: positive},
	{name: "relay.max_unsettled", initial: 16_000, target: func(c *Config) any { return &c.Relay.MaxUnsettled }, check: positive},
	{name: "relay.max_unsettled_bytes", initial: 32 << 20, target: func(c *Config) any { return &c.Relay.MaxUnsettledBytes }, check: positive},
	{name: "relay.max_attempts", initial: 10, target: func(c *Config) any { return &c.Relay.MaxAttempts }, check: positive},
	{name: "relay.min_hold", initial: time.Second, target: func(c *Config) any { return &c.Relay.MinHold }, check: wholeMilliseconds(time.Millisecond)},
	{name: "relay.max_hold", initial: 5 * time.Minute, target: func(c *Config) any { return &c.Relay.MaxHold }, check: wholeMilliseconds(time.Millisecond)},
	{name: "relay.skip_topics", initial: []string(nil), target: func(c *Config) any { return &c.Relay.SkipTopics }, check: topics},
	{name: "relay.sweep_interval", initial: time.Minute, target: func(c *Config) any { return &c.Relay.SweepInterval }, check: wholeMilliseconds(time.Millisecond)},
	{name: "relay.close_timeout", initial: 30 * time.Second, target: func(c *Config) any { return &c.Relay.CloseTimeout }, check: wholeMilliseconds(time.Millisecond)},

	{name: "inbox.dedup_window", initial: 14 * 24 * time.Hour, target: func(c *Config) any { return &c.Inbox.DedupWindow }, check: age},
	{name: "inbox.max_replays", initial: 5, target: func(c *Config) any { return &c.Inbox.MaxReplays }, check: positive},

	{name: "retention.outbox", initial: 14 * 24 * time.Hour, target: func(c *Config) any { return &c.Retention.Outbox }, check: age},
	{name: "retention.inbox_duplicates", initial: 14 * 24 * time.Hour, target: func(c *Config) any { return &c.Retention.InboxDuplicates }, check: age},
	{name: "retention.parked", initial: 90 * 24 * time.Hour, target: func(c *Config) any { return &c.Retention.Parked }, check: age},
	{name: "retention.audit", initial: 365 * 24 * time.Hour, target: func(c *Config) any { return &c.Retention.Audit }, check: age},
	{name: "retention.replays", initial: 90 * 24 * time.Hour, target: func(c *Config) any { return &c.Retention.Replays }, check: age},
	{name: "retention.external_effects", initial: 30 * 24 * time.Hour, target: func(c *Config) any { return &c.Retention.ExternalEffects }, check: age},
	{name: "retention.findings", initial: 90 * 24 * time.Hour, target: func(c *Config) any { return &c.Retention.Findings }, check: age},
	{name: "retention.replay_horizon", initial: 3 * 24 * time.Hour, target: func(c *Config) any { return &c.Retention.ReplayHorizon }, check: wholeMilliseconds(time.Millisecond)},
	{name: "retention.accept_unlimited_topics", initial: false, target: func(c *Config) any { return &c.Retention.AcceptUnlimitedTopics }},
	{name: "retention.interval", initial: 10 * time.Minute, target: func(c *Config) any { return &c.Retention.Interval }, check: wholeMilliseconds(time.Second)},
	{name: "retention.batch_size", initial: 0, target: func(c *Config) any { return &c.Retention.BatchSize }, check: between(0, math.MaxInt32)},
	{name: "retention.max_replication_lag", initial: 30 * time.Second, target: func(c *Config) any { return &c.Retention.MaxReplicationLag }, check: wholeMilliseconds(time.Millisecond)},
	{name: "retention.max_lock_waits", initial: 20, target: func(c *Config) any { return &c.Retention.MaxLockWaits }, check: positive},
	{name: "retention.archive", initial: "", target: func(c *Config) any { return &c.Retention.Archive }},

	{name: "reconcile.plan_file", initial: "", target: func(c *Config) any { return &c.Reconcile.PlanFile }, check: readable},
	{name: "reconcile.interval", initial: time.Hour, target: func(c *Config) any { return &c.Reconcile.Interval }, check: wholeMilliseconds(time.Second)},
	{name: "reconcile.receive_within", initial: time.Hour, target: func(c *Config) any { return &c.Reconcile.ReceiveWithin }, check: wholeMilliseconds(time.Millisecond)},
	{name: "reconcile.margin", initial: time.Hour, target: func(c *Config) any { return &c.Reconcile.Margin }, check: wholeMilliseconds(time.Millisecond)},

	{name: "objective.target", initial: 0.999, target: func(c *Config) any { return &c.Objective.Target }, check: share},
	{name: "objective.within", initial: 30 * time.Second, target: func(c *Config) any { return &c.Objective.Within }, check: wholeMilliseconds(time.Millisecond)},
	{name: "objective.window", initial: 24 * time.Hour, target: func(c *Config) any { return &c.Objective.Window }, check: wholeMilliseconds(time.Minute)},
	{name: "objective.alert_after", initial: 5 * time.Minute, target: func(c *Config) any { return &c.Objective.AlertAfter }, check: wholeMilliseconds(time.Second)},
	{name: "objective.overdue_after", initial: time.Hour, target: func(c *Config) any { return &c.Objective.OverdueAfter }, check: wholeMilliseconds(time.Second)},

	{name: "console.listen", initial: "127.0.0.1:8480", target: func(c *Config) any { return &c.Console.Listen }, check: listenAddress},
	{name: "console.password", initial: "", secret: true, target: func(c *Config) any { return &c.Console.Password }, check: consolePassword},
	{name: "console.viewer_password", initial: "", secret: true, target: func(c *Config) any { return &c.Console.ViewerPassword }, check: consolePassword},
	{name: "console.hide_payloads", initial: false, target: func(c *Config) any { return &c.Console.HidePayloads }},
	{name: "console.environment", initial: "", target: func(c *Config) any { return &c.Console.Environment }},
	{name: "console.read_only", initial: false, target: func(c *Config) any { return &c.Console.ReadOnly }},
	{name: "console.user_header", initial: "", target: func(c *Config) any { return &c.Console.UserHeader }, check: headerName},
	{name: "console.trusted_proxies", initial: "", target: func(c *Config) any { return &c.Console.TrustedProxies }, check: networks},

	{name: "log.level", initial: "info", target: func(c *Config) any { return &c.Log.Level }, word: true, check: oneOf("error", "warn", "info", "debug", "trace")},
	{name: "log.format", initial: "text", target: func(c *Config) any { return &c.Log.Format }, word: true, check: oneOf("text", "json")},
	{name: "listen", initial: "127.0.0.1:8481", target: func(c *Config) any { return &c.Listen }, check: listenAddress},
}

func keyNamed(keys []key, name string) (key, bool) {
	for _, k := range keys {
		if k.name == name {
			return k, true
		}
	}
	return key{}, false
}

// read converts a value to the type of the default and checks it. If that fails, the second result says how to write the value.
func (k key) read(given any) (any, string) {
	value, remedy := given, ""
	if _, isList := k.initial.([]string); isList {
		value, remedy = list(given)
	} else if parsed, err := k.parse(given); err != nil {
		remedy = err.Error()
	} else {
		value = parsed
	}
	if remedy == "" && k.check != nil {
		remedy = k.check(value)
	}
	return value, remedy
}

func (k key) parse(given any) (any, error) {
	text := fmt.Sprint(given)
	switch given.(type) {
	case nil:
		text = ""
	case []any, map[string]any, map[any]any: // YAML gives the last type to a mapping with a key that is no string
		return nil, errors.New("write a single value")
	}
	switch k.initial.(type) {
	case bool:
		return usertext.Bool(text)
	case int:
		read := usertext.Whole
		if strings.HasSuffix(k.name, "_bytes") {
			read = usertext.Size
		}
		n, err := read(text)
		return int(n), err
	case float64:
		return usertext.Number(text)
	case time.Duration:
		if usertext.Word(text) == forever {
			return Forever, nil
		}
		return usertext.Duration(text)
	}
	switch word := usertext.Word(text); {
	case k.name == "log.level" && word == "warning":
		return "warn", nil
	case k.name == "broker" && word == "postgresql":
		return PostgresBroker, nil
	case k.word && k.check(word) == "":
		return word, nil
	case k.word:
		return strings.ToUpper(word), nil
	case strings.HasSuffix(k.name, "_url"), strings.HasSuffix(k.name, "schema"), strings.HasSuffix(k.name, "listen"):
		return strings.TrimSpace(text), nil
	}
	return text, nil
}

func list(value any) (any, string) {
	switch v := value.(type) {
	case nil:
		return []string(nil), ""
	case []string:
		return v, ""
	case string:
		return usertext.List(v), ""
	case []any:
		items := make([]string, 0, len(v))
		for _, item := range v {
			text, ok := item.(string)
			if !ok {
				return nil, "write a list of plain values, such as [a, b]"
			}
			items = append(items, strings.TrimSpace(text))
		}
		return items, ""
	default:
		return nil, "write a list"
	}
}

// unknownKey returns the remedy for an unknown key. It suggests a similar key if there is one.
func unknownKey(name string) string {
	plain := func(s string) string {
		return strings.NewReplacer(".", "", "_", "", "-", "").Replace(strings.ToLower(strings.TrimPrefix(s, Prefix)))
	}
	if strings.HasPrefix(plain(name), "peer") {
		return peerRemedy
	}
	if isSection(name) {
		return `this is a section: indent its keys below it, each as "key: value"`
	}
	best, distance := "", 4
	for _, k := range keys {
		if d := suggest.Mistakes(plain(name), plain(k.name)); d < distance {
			best, distance = k.name, d
		}
	}
	if best == "" {
		return `unknown key: remove it; "millrace config show" lists all`
	}
	return "unknown key: " + best + " is meant?"
}
