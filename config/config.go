package config

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/format/connstring"
)

// Config is the whole configuration of the command. After Load has succeeded, every field is valid and has its default filled in.
type Config struct {
	DatabaseURL string // "" = none given
	Schema      string
	Broker      string // "kafka", PostgresBroker or OtherBroker
	Kafka       Kafka
	Relay       Relay
	Inbox       Inbox
	Retention   Retention
	Reconcile   Reconcile
	Objective   Objective
	Console     Console
	Log         Log
	Listen      string // host:port of health and metrics
	Peers       []Peer // by name

	DatabaseURLFile string // the file that DatabaseURL came from, or ""
}

// PostgresBroker is the value of Config.Broker if PostgreSQL itself carries the events to the consumers.
const PostgresBroker = "postgres"

// OtherBroker is the value of Config.Broker if your own program relays the events to a broker other than Kafka.
const OtherBroker = "other"

// Kafka says how to reach the brokers and how to send records to them.
type Kafka struct {
	Brokers         []string // empty = none given
	ClientID        string
	TLS             TLS
	SASL            SASL
	AllowClearText  bool
	Compression     string
	Partitioner     string // empty = the outbox's
	MaxMessageBytes int
	MaxRequestBytes int // 0 = learnt from the brokers
	DeliveryTimeout time.Duration
	AllowMovedKeys  bool
	CreateTopics    bool
}

// TLS encrypts the connections to the brokers. Without file names, the client trusts the system's certificate authorities and sends
// no certificate.
type TLS struct {
	Enabled    bool
	CAFile     string
	CertFile   string
	KeyFile    string
	ServerName string
}

// SASL is the login at the brokers. With an empty Mechanism, the client does not log in.
type SASL struct {
	Mechanism string
	Username  string
	Password  string

	PasswordFile string // the file that Password came from, or ""

	Command    string // prints the token of OAUTHBEARER or the credentials of AWS_MSK_IAM
	TokenURL   string // exchanges Username and Password for tokens
	Scope      string // of those tokens, separated by spaces
	Extensions string // of OAUTHBEARER: name=value, separated by commas; a value may have spaces, and \, is a comma in it
}

// Relay says how the relay reads the outbox. See outbox.SubscriberConfig for the cost of each setting.
type Relay struct {
	Name              string // "" = host name and process id
	Lease             time.Duration
	PollInterval      time.Duration
	WakeUp            bool // the database notifies the relay; use false behind a pooler in transaction mode
	BatchSize         int
	MaxInFlight       int
	MaxUnsettled      int
	MaxUnsettledBytes int
	MaxAttempts       int           // refusals until an event is quarantined
	MinHold           time.Duration // shortest wait before a refused event is tried again
	MaxHold           time.Duration
	SkipTopics        []string // topics in which later events may overtake a refused event of their key
	SweepInterval     time.Duration
	CloseTimeout      time.Duration
}

// Inbox sets the limits for keeping events in the inbox and for delivering them again.
type Inbox struct {
	DedupWindow time.Duration // how late a duplicate may come; older rows may be deleted, older events are not replayed
	MaxReplays  int           // how often one event may be replayed
}

// Forever is an age that no row reaches. Use it for rows that must never be deleted.
const Forever time.Duration = math.MaxInt64

// Retention says how long rows are kept and how they are deleted; see retention.Config. Inbox rows are kept for Inbox.DedupWindow.
type Retention struct {
	Outbox                time.Duration // like every age here, it may be Forever
	InboxDuplicates       time.Duration
	Parked                time.Duration // events discarded at the relay
	Audit                 time.Duration
	Replays               time.Duration
	ExternalEffects       time.Duration
	Findings              time.Duration // findings of reconciliations
	ReplayHorizon         time.Duration // how late records may be brought back
	AcceptUnlimitedTopics bool          // topics may keep their records for ever
	Interval              time.Duration
	BatchSize             int
	MaxReplicationLag     time.Duration
	MaxLockWaits          int
	Archive               string // directory, "" = none
}

// Reconcile says how the outbox is compared with topics and consumers. See ledger.Config.
type Reconcile struct {
	PlanFile string        // what else is compared: sources, targets, consumers, readers, producers; "" = nothing
	Interval time.Duration // from one run to the next
	Margin   time.Duration // how far the clocks of operations and events may be apart

	ReceiveWithin time.Duration // with OtherBroker: how long a sent event may take to reach a consumer
}

// Objective says how soon events should be published.
type Objective struct {
	Target       float64 // share of events that are published in time
	Within       time.Duration
	Window       time.Duration // period over which the share is measured
	AlertAfter   time.Duration // alert when the oldest waiting event is this old
	OverdueAfter time.Duration // a person should take over when that event is this old
}

// Console says where "run --roles console" listens and who may use it.
type Console struct {
	Listen         string // host:port
	Password       string // of operators
	ViewerPassword string
	HidePayloads   bool // from viewers

	Environment string // the name on every page; "" = the database's name
	ReadOnly    bool   // every user is a viewer, so no password is needed

	// UserHeader is the header in which a proxy names the user. Only TrustedProxies may then connect.
	UserHeader     string
	TrustedProxies string // addresses or networks, separated by commas
}

// Log sets the level and the format of the log on stderr.
type Log struct {
	Level  string // error, warn, info, debug or trace
	Format string // text or json
}

// Setting is the effective value of one key, and its source. Secrets are redacted.
type Setting struct {
	Key    string `json:"key"`
	Value  any    `json:"value"`
	Source string `json:"source"`

	// Warning says that other users of the machine can read a secret, and what to do. It is empty if they cannot.
	Warning string `json:"warning,omitempty"`
}

// redacted stands for a secret that is set.
const redacted = "***"

// forever is the text that stands for Forever in a setting.
const forever = "forever"

func shown(k key, value any) any {
	switch v := value.(type) {
	case time.Duration:
		if v == Forever {
			return forever
		}
		return v.String()
	case []string:
		return append([]string{}, v...)
	case string:
		if k.isDatabase() {
			return redactURL(v)
		}
		if k.secret && v != "" {
			return redacted
		}
	}
	return value
}

// redactURL keeps only the parts that identify the database. It drops the user and the parameters, which may both hold a password.
func redactURL(text string) string {
	if text == "" {
		return ""
	}
	parsed, err := connstring.Setting(text)
	if err != nil || parsed.Host == "" || misplaced(parsed) {
		return redacted
	}
	return fmt.Sprintf("%s://%s/%s", parsed.Scheme, parsed.Host, strings.TrimPrefix(parsed.Path, "/"))
}
