package config

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/connstring"
)

// Problem is one mistake in the configuration. It quotes the value, unless that may be a secret.
type Problem struct {
	Key    string `json:"key"`
	Source string `json:"source"` // "file millrace.yaml", "environment MILLRACE_SCHEMA", "flag --schema", "default"
	Remedy string `json:"remedy"`
}

func (p Problem) String() string {
	if p.Source == "" {
		return p.Key + ": " + p.Remedy
	}
	return p.Key + " (" + p.Source + "): " + p.Remedy
}

// Problems is the error that Load returns. It lists every mistake in the configuration.
type Problems []Problem

func (p Problems) Error() string {
	lines := make([]string, 0, len(p)+1)
	lines = append(lines, "invalid configuration:")
	for _, problem := range p {
		lines = append(lines, "  "+problem.String())
	}
	return strings.Join(lines, "\n")
}

// Each check returns the remedy for a bad value, or "" for a good one. No check repeats the value, which may be a secret.

func notEmpty(value any) string {
	if value == "" {
		return "give a value"
	}
	return ""
}

func oneOf(allowed ...string) func(any) string {
	return func(value any) string {
		if slices.Contains(allowed, value.(string)) {
			return ""
		}
		names := slices.DeleteFunc(slices.Clone(allowed), func(s string) bool { return s == "" })
		return "use one of " + strings.Join(names, ", ")
	}
}

func positive(value any) string {
	if value.(int) >= 1 {
		return ""
	}
	return "use 1 or more"
}

func share(value any) string {
	if v := value.(float64); v > 0 && v <= 1 {
		return ""
	}
	return "use a share above 0 and at most 1, such as 0.999"
}

func between(least, most int) func(any) string {
	return func(value any) string {
		if n := value.(int); n >= least && n <= most {
			return ""
		}
		return fmt.Sprintf("use a number between %d and %d", least, most)
	}
}

func wholeMilliseconds(least time.Duration) func(any) string {
	return func(value any) string {
		if d := value.(time.Duration); d < least || d%time.Millisecond != 0 {
			return fmt.Sprintf("use at least %s, in whole milliseconds", least)
		}
		return ""
	}
}

// age checks a duration that may also be Forever.
func age(value any) string {
	if d := value.(time.Duration); d != Forever && (d < time.Minute || d%time.Millisecond != 0) {
		return "use at least 1m, in whole milliseconds, or forever"
	}
	return ""
}

func schemaName(value any) string {
	if postgres.Name.MatchString(value.(string)) {
		return ""
	}
	return "use lower-case letters, digits and underscores, at most 63"
}

func databaseURL(value any) string {
	text := value.(string)
	if text == "" {
		return ""
	}
	if _, err := connstring.Setting(text); err != nil {
		return err.Error()
	}
	return ""
}

func brokers(value any) string {
	for _, address := range value.([]string) {
		if !validAddress(address) {
			return "list host:port, separated by commas"
		}
	}
	return ""
}

func topics(value any) string {
	for _, topic := range value.([]string) {
		if naming.ValidateTopic(topic) != nil {
			return "list names of topics, separated by commas"
		}
	}
	return ""
}

func validAddress(address string) bool {
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return false
	}
	n, err := strconv.ParseUint(port, 10, 16)
	return err == nil && n > 0
}

// listenAddress accepts any interface, because health and metrics show no event's content and change nothing.
func listenAddress(value any) string {
	_, port, err := net.SplitHostPort(value.(string))
	if err != nil {
		return "use host:port such as 127.0.0.1:8481, or :8481 for all interfaces"
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return "use a port number; 0 is any free one"
	}
	return ""
}

func readable(value any) string {
	name := value.(string)
	if name == "" {
		return ""
	}
	file, err := os.Open(name) //nolint:gosec // the operator names it
	if err != nil {
		return "name a readable file"
	}
	if err := file.Close(); err != nil {
		return "name a readable file"
	}
	return ""
}

// together checks the rules that involve more than one key.
func together(c Config) []Problem {
	var problems []Problem
	wrong := func(key, remedy string) { problems = append(problems, Problem{Key: key, Remedy: remedy}) }
	if c.Objective.OverdueAfter < c.Objective.AlertAfter {
		wrong("objective.overdue_after", fmt.Sprintf("use objective.alert_after, which is %s, or more", c.Objective.AlertAfter))
	}
	if c.Broker == PostgresBroker && len(c.Kafka.Brokers) > 0 {
		wrong("kafka.brokers", "broker is postgres, and a database has one broker: remove one of the two settings")
	}
	if c.Broker == PostgresBroker && len(c.Peers) > 0 {
		wrong("broker", "with postgres, no event reaches another database: remove the peers")
	}
	tls := c.Kafka.TLS
	if (tls.CertFile == "") != (tls.KeyFile == "") {
		wrong("kafka.tls.cert_file", "give kafka.tls.cert_file and kafka.tls.key_file, or neither")
	}
	if !tls.Enabled && (tls.CAFile != "" || tls.CertFile != "" || tls.ServerName != "") {
		wrong("kafka.tls.enabled", "set it to true, or leave the other kafka.tls settings out")
	}
	checkLogin(c.Kafka.SASL, wrong)
	checkClearText(c.Kafka, wrong)
	if c.Retention.ExternalEffects < c.Inbox.DedupWindow {
		wrong("retention.external_effects", "make it at least inbox.dedup_window: without them calls would be made again")
	}
	if c.Retention.Findings < c.Retention.Outbox {
		wrong("retention.findings", "make it at least retention.outbox: retention deletes an event only if a stored reconciliation has checked it")
	}
	return problems
}

// requestBytes accepts 0, which leaves the limit to the publisher.
func requestBytes(value any) string {
	if value == 0 {
		return ""
	}
	return between(1024, 1<<30)(value)
}
