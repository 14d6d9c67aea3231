package config

import (
	"net/url"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/format/connstring"
	"github.com/millrace-go/millrace/internal/format/usertext"
)

// checkLogin reports the kafka.sasl settings that the mechanism lacks or would ignore.
func checkLogin(s SASL, wrong func(key, remedy string)) {
	bearer, iam := s.Mechanism == "OAUTHBEARER", s.Mechanism == "AWS_MSK_IAM"
	if !bearer && (s.TokenURL != "" || s.Extensions != "") {
		wrong("kafka.sasl.mechanism", "use OAUTHBEARER, or leave kafka.sasl.token_url and kafka.sasl.extensions out")
		return
	}
	if s.Scope != "" && s.TokenURL == "" {
		wrong("kafka.sasl.scope", "give kafka.sasl.token_url, or leave the scope out")
	}
	switch {
	case strings.TrimSpace(s.Command) != "":
		if !bearer && !iam {
			wrong("kafka.sasl.mechanism", "use OAUTHBEARER or AWS_MSK_IAM, or leave kafka.sasl.command out")
		} else if s.Username != "" || s.Password != "" || s.TokenURL != "" {
			wrong("kafka.sasl.command", "it replaces user name, password and kafka.sasl.token_url, so leave them out")
		}
		return
	case s.Mechanism == "":
		if s.Username != "" || s.Password != "" {
			wrong("kafka.sasl.mechanism", "name the mechanism, or leave user name and password out")
		}
		return
	case bearer && s.TokenURL == "":
		if s.Username != "" {
			wrong("kafka.sasl.username", "leave it out if the password is a token; for a client id, give kafka.sasl.token_url")
		}
	case iam && strings.HasPrefix(strings.TrimSpace(s.Password), "{"):
		if s.Username != "" {
			wrong("kafka.sasl.username", "leave it out, because the JSON in the password has the access key id")
		}
	case s.Username != "":
	case iam:
		wrong("kafka.sasl.username", "give the access key id; for a role, set kafka.sasl.command to: aws configure export-credentials")
	case bearer:
		wrong("kafka.sasl.username", "give the client id")
	default:
		wrong("kafka.sasl.username", "give the user name")
	}
	if s.Password == "" {
		wrong("kafka.sasl.password", "give it in MILLRACE_KAFKA_SASL_PASSWORD, or name a file in MILLRACE_KAFKA_SASL_PASSWORD_FILE")
	}
}

// checkClearText applies the rule of kafka.Connection.AllowClearText before anything connects.
func checkClearText(k Kafka, wrong func(key, remedy string)) {
	sendsSecret := k.SASL.Mechanism == "PLAIN" || k.SASL.Mechanism == "OAUTHBEARER"
	isRemote := func(broker string) bool { return !connstring.Loopback(broker) }
	if sendsSecret && !k.TLS.Enabled && !k.AllowClearText && slices.ContainsFunc(k.Brokers, isRemote) {
		wrong("kafka.tls.enabled", "set it to true, or "+k.SASL.Mechanism+" sends its secret in clear text; if the network is safe, set kafka.allow_clear_text")
	}
}

func tokenURL(value any) string {
	if value == "" {
		return ""
	}
	u, err := url.Parse(value.(string))
	switch {
	case err != nil || u.Hostname() == "":
		return "write an address such as https://login.example.com/oauth2/token"
	case u.User != nil, u.Query().Has("client_secret"): // this setting is printed
		return "give the client's id and secret as kafka.sasl.username and kafka.sasl.password"
	case u.Scheme == "https", u.Scheme == "http" && connstring.Loopback(u.Host):
		return ""
	}
	return "use https, because the request carries the client's secret"
}

func extensions(value any) string {
	if _, err := usertext.Extensions(value.(string)); err != nil {
		return err.Error()
	}
	return ""
}
