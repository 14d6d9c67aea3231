package console

import (
	"cmp"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/usertext"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/retention"
)

// Config configures a console. Only Authorize is required.
type Config struct {
	// Authorize says who sent a request. The console calls it for every request, concurrently. Return the zero User to refuse
	// the request with status 403.
	Authorize func(*http.Request) User

	// Schema holds the tables. The default is "millrace".
	Schema string
	// Environment is shown on every page and in its title, such as "production". By default no name is shown.
	Environment string
	// HidePayloads hides payloads, headers and keys from viewers, and refuses their searches of payloads. They still see ids,
	// aggregates and error texts.
	HidePayloads bool
	// FrameAncestors lists the origins that may show the console in a frame, such as "https://admin.example.com". By default
	// none may.
	FrameAncestors []string

	// Connection lets the console ask Kafka which consumers are behind or away. Without brokers, it shows only what the
	// database knows. While PostgreSQL is the broker, the console notices that and needs no Connection.
	Connection kafka.Connection
	// Publisher resends the events that a reconciliation found missing. Configure it like the relay's publisher. If it is
	// nil, the console shows the preview and the command for that repair. The console never closes it.
	Publisher ledger.Publisher
	// Retention is your cleaner's configuration; its Schema is ignored. The console uses it to count what the next pass deletes,
	// and refuses to replay events older than its dedup window. The console never deletes rows.
	Retention retention.Config
	// MaxReplays is how often an event may be replayed without an override. The default is 5.
	MaxReplays int

	// Peers are other services' databases. The console shows their consumers and dead letters, and follows an event through them.
	// It never changes them. A page waits about 3 s for a peer, and then shows it as unknown.
	Peers []Peer

	// Logger receives the errors of failed pages, and names ignored settings. Nil logs nothing.
	Logger watermill.LoggerAdapter
}

// Peer is another service's database.
type Peer struct {
	// Name is shown on the pages. It has at most 63 letters, digits, underscores, dots and hyphens.
	Name string
	// DB needs the privileges of migrations.Peer. The console never closes it, and never shows or logs the text of its errors.
	DB *sql.DB
	// Schema holds the peer's tables. The default is "millrace".
	Schema string
	// ConsoleURL is the address of the peer's own console, where its events are repaired. By default there are no links to it.
	ConsoleURL string
}

func (p Peer) schema() string { return cmp.Or(p.Schema, postgres.DefaultSchema) }

var peerName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,62}$`)

// validate quotes only a valid name, because an address may have taken the place of any text.
func (p Peer) validate(earlier []Peer) error {
	var errs []error
	wrong := func(text string) { errs = append(errs, fmt.Errorf("Peers[%d].%s", len(earlier), text)) }
	if !peerName.MatchString(p.Name) {
		wrong("Name must match " + peerName.String())
	} else if slices.ContainsFunc(earlier, func(other Peer) bool { return other.Name == p.Name }) {
		wrong(fmt.Sprintf("Name %q is used twice", p.Name))
	}
	if p.DB == nil {
		wrong("DB is missing")
	}
	if !postgres.Name.MatchString(p.schema()) {
		wrong("Schema must match " + postgres.Name.String())
	}
	if err := usertext.PageURL(p.ConsoleURL); err != nil && p.ConsoleURL != "" {
		wrong("ConsoleURL: " + err.Error())
	}
	return errors.Join(errs...)
}

// User is the sender of a request.
type User struct {
	// Name is written to the audit. A user without a name is refused.
	Name string
	Role Role
}

// Role says what a user may do. Any value other than Viewer and Operator allows nothing.
type Role string

const (
	// Viewer may read the pages.
	Viewer Role = "viewer"
	// Operator may also preview and make changes.
	Operator Role = "operator"
)

// may reports whether the user has the privileges of a role. Nobody has the privileges of an unknown role.
func (u User) may(needed Role) bool {
	return strings.TrimSpace(u.Name) != "" && (needed == Viewer || needed == Operator) && (u.Role == needed || u.Role == Operator)
}

func (c *Config) setDefaults() {
	c.Schema = cmp.Or(c.Schema, postgres.DefaultSchema)
	c.Retention.Schema = c.Schema
	if c.Logger == nil {
		c.Logger = watermill.NopLogger{}
	}
}

// ignored returns an error that names each setting without effect, and the field to use instead.
func (c Config) ignored() error {
	var errs []error
	if schema := c.Retention.Schema; schema != "" && schema != cmp.Or(c.Schema, postgres.DefaultSchema) {
		errs = append(errs, fmt.Errorf("Retention.Schema %q is ignored: set Schema", schema))
	}
	if len(c.Connection.Brokers) == 0 && !reflect.ValueOf(c.Connection).IsZero() {
		errs = append(errs, errors.New("Connection is ignored: set Connection.Brokers"))
	}
	return errors.Join(errs...)
}

var originPattern = regexp.MustCompile(`^https?://[a-zA-Z0-9.-]+(:\d+)?$`)

// Validate returns an error that names every invalid field.
func (c Config) Validate() error {
	c.setDefaults()
	errs := []error{c.Retention.Validate()} // includes Schema
	if c.Authorize == nil {
		errs = append(errs, errors.New("Authorize is missing: give a function that returns the name and role of a request's user"))
	}
	if c.MaxReplays < 0 {
		errs = append(errs, fmt.Errorf("MaxReplays %d is negative", c.MaxReplays))
	}
	if len(c.Connection.Brokers) > 0 {
		errs = append(errs, c.Connection.Validate())
	}
	for n, peer := range c.Peers {
		errs = append(errs, peer.validate(c.Peers[:n]))
	}
	for _, origin := range c.FrameAncestors {
		if !originPattern.MatchString(origin) {
			errs = append(errs, fmt.Errorf("FrameAncestors: %q must be an origin without a path, such as https://admin.example.com", origin))
		}
	}
	return errors.Join(errs...)
}
