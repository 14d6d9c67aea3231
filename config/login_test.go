package config_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/config"
)

func TestLoginSettingsFitTheirMechanism(t *testing.T) {
	const client = "oauthbearer USERNAME=id PASSWORD=s3cret TOKEN_URL="
	for given, says := range map[string]string{
		"oauthbearer PASSWORD=s3cret EXTENSIONS=a=1,b=2,": "",
		"oauthbearer COMMAND=token":                       "",
		client + "https://login.example SCOPE=kafka":      "",
		"aws_msk_iam USERNAME=id PASSWORD=s3cret":         "",
		"aws_msk_iam PASSWORD={}":                         "",
		"aws_msk_iam":                                     "export-credentials",
		"oauthbearer":                                     "kafka.sasl.password",
		"oauthbearer USERNAME=id PASSWORD=s3cret":         "kafka.sasl.token_url",
		"oauthbearer COMMAND=token PASSWORD=s3cret":       "it replaces",
		"oauthbearer COMMAND=token SCOPE=kafka":           "kafka.sasl.scope",
		"oauthbearer COMMAND=token EXTENSIONS=auth=1":     "write pairs",
		"oauthbearer COMMAND=token EXTENSIONS=a:1":        "write pairs",
		"plain COMMAND=token":                             "use OAUTHBEARER or",
		"plain EXTENSIONS=a=1":                            "use OAUTHBEARER,",
		client + "http://login.example":                   "use https",
		client + "login.example":                          "write an address",
		client + "https://id:s3cret@login.example":        "kafka.sasl.username",
		client + "https://a.example?client_secret=s3cret": "kafka.sasl.password",
	} {
		variables := environment()
		for variable := range strings.FieldsSeq("MECHANISM=" + given) {
			variables = append(variables, "MILLRACE_KAFKA_SASL_"+variable)
		}
		_, settings, err := config.Load(config.Sources{Environment: variables})
		require.NotContains(t, fmt.Sprint(settings, err), "s3cret", given)
		if says == "" {
			require.NoError(t, err, given)
		} else {
			require.ErrorContains(t, err, says, given)
		}
	}
}

func TestASecretTravelsInClearTextOnlyToLoopbackOrIfAllowed(t *testing.T) {
	for given, refused := range map[string]bool{
		"BROKERS=kafka.example.com:9092":                              true,
		"BROKERS=localhost:9092,kafka.example.com:9092":               true,
		"BROKERS=kafka.example.com:9092 TLS_ENABLED=false":            true, // "config show --defaults" writes that
		"BROKERS=kafka.example.com:9092 TLS_ENABLED=true":             false,
		"BROKERS=kafka.example.com:9092 ALLOW_CLEAR_TEXT=true":        false,
		"BROKERS=kafka.example.com:9092 SASL_MECHANISM=SCRAM-SHA-256": false,
		"BROKERS=localhost:9092":                                      false,
	} {
		variables := environment()
		for variable := range strings.FieldsSeq("SASL_MECHANISM=plain SASL_USERNAME=u SASL_PASSWORD=s3cret " + given) {
			variables = append(variables, "MILLRACE_KAFKA_"+variable)
		}
		_, _, err := config.Load(config.Sources{Environment: variables})
		if refused {
			require.ErrorContains(t, err, "kafka.allow_clear_text", given)
		} else {
			require.NoError(t, err, given)
		}
	}
}
