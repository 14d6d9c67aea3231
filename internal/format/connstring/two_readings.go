package connstring

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var (
	secretParameter = regexp.MustCompile(`[?&](ssl)?password=[^&]*`)
	beforeMore      = regexp.MustCompile(`#.*&`)
)

// HasHost reports whether the address itself names a host.
func (a Address) HasHost() bool { return strings.Join(a.hosts, "") != "" || a.Parameter("host") != "" }

// OneReading returns an error if lib/pq would take the address to another server than pgx does, or with other settings.
// defaultPort is the environment's, and may be empty. hasService means that a service may give any part of the login.
func (a Address) OneReading(defaultPort string, hasService bool) error {
	if a.bareHosts && !a.has("port") && (hasService || cmp.Or(defaultPort, "5432") != "5432" || a.ports[len(a.ports)-1] != "5432") {
		return errors.New("drivers disagree about a listed host without a port: give each host its port")
	}
	if a.hashInQuery {
		return errors.New("drivers disagree about the parameters after a #: remove them, or write # as %23")
	}
	if !a.IsURL() && a.has("database") && a.has("dbname") {
		return errors.New("drivers disagree about database beside dbname: keep one")
	}
	for _, p := range a.parameters {
		hasRule := slices.Contains(loginNames, p.standardName()) || p.name == "sslmode" || p.name == "sslrootcert"
		if a.IsURL() && !hasRule && p.value != a.Parameter(p.name) {
			return errors.New("drivers disagree about a parameter with two values: give each parameter once")
		}
		if name := p.standardName(); p.value == "" && (name == "host" || hasService && name != "password" && slices.Contains(loginNames, name)) {
			return fmt.Errorf("drivers disagree about an empty %s: give it a value, or remove it", name)
		}
	}
	return nil
}
