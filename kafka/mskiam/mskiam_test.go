package mskiam_test

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/kafka/mskiam"
)

// These tests open no connection. Their keys are made up, and their host names are only signed.
var example = aws.Credentials{AccessKeyID: "AKIDEXAMPLE", SecretAccessKey: "example/secret+key"}

func fixed(keys aws.Credentials, err error) aws.CredentialsProvider {
	return aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) { return keys, err })
}

func ExampleLogin() {
	settings := aws.Config{Credentials: fixed(example, nil)} // in your program, from config.LoadDefaultConfig
	connection := kafka.Connection{Brokers: []string{"b-1.example.kafka.eu-west-1.amazonaws.com:9098"}, TLS: &tls.Config{}}
	connection.Login = mskiam.Login(settings.Credentials)
	fmt.Println(connection.Login.Name(), connection.Validate())
	// Output: AWS_MSK_IAM <nil>
}

func TestSignatureEqualsThatOfTheAWSSigner(t *testing.T) {
	t.Setenv("AWS_REGION", "ap-south-1")
	role := example
	role.SessionToken = "example/session+token =="
	for host, region := range map[string]string{
		"b-1.example.c2.kafka.eu-west-1.amazonaws.com":             "eu-west-1",
		"boot-example.c1.kafka-serverless.us-east-2.amazonaws.com": "us-east-2",
		"b-1.example.c2.kafka.cn-north-1.amazonaws.com.cn":         "cn-north-1",
		"kafka.example": "ap-south-1",
	} {
		signsLikeAWS(t, kafka.Connection{Login: mskiam.Login(fixed(role, nil))}, role, host, region)
		signsLikeAWS(t, kafka.Connection{SASL: kafka.SASL{
			Mechanism: kafka.SASLAWSMSKIAM, Username: example.AccessKeyID, Password: example.SecretAccessKey,
		}}, example, host, region)
	}
}

func signsLikeAWS(t *testing.T, connection kafka.Connection, keys aws.Credentials, host, region string) {
	t.Helper()
	_, first, err := mechanism(t, connection).Authenticate(t.Context(), host+":9098")
	require.NoError(t, err)
	var got map[string]string
	require.NoError(t, json.Unmarshal(first, &got))
	at, err := time.Parse("20060102T150405Z", got["x-amz-date"])
	require.NoError(t, err)

	// Action, lifetime and service are those of github.com/aws/aws-msk-iam-sasl-signer-go, which calls the same signer.
	request, err := http.NewRequest(http.MethodGet, "https://"+host+"/?Action=kafka-cluster:Connect&X-Amz-Expires=900", nil)
	require.NoError(t, err)
	signed, _, err := v4.NewSigner().PresignHTTP(t.Context(), keys, request, fmt.Sprintf("%x", sha256.Sum256(nil)), "kafka-cluster", region, at)
	require.NoError(t, err)
	parsed, err := url.Parse(signed)
	require.NoError(t, err)
	want := map[string]string{"host": host, "version": "2020_10_22"}
	for name, values := range parsed.Query() {
		want[strings.ToLower(name)] = values[0]
	}
	delete(got, "user-agent")
	require.Equal(t, want, got)
}

func TestLoginWithoutCredentialsFailsAndNamesTheCause(t *testing.T) {
	for cause, provider := range map[string]aws.CredentialsProvider{
		"is nil": nil, "no access key": fixed(aws.Credentials{}, nil), "role denied": fixed(example, errors.New("role denied")),
	} {
		_, _, err := mechanism(t, kafka.Connection{Login: mskiam.Login(provider)}).Authenticate(t.Context(), "kafka.example:9098")
		require.ErrorContains(t, err, "AWS_MSK_IAM")
		require.ErrorContains(t, err, cause)
	}
}

// mechanism returns the login that the connection gives its clients.
func mechanism(t *testing.T, connection kafka.Connection) sasl.Mechanism {
	t.Helper()
	connection.Brokers = []string{"kafka.example:9098"}
	connection.Dialer = func(context.Context, string, string) (net.Conn, error) { return nil, errors.ErrUnsupported }
	client, err := connection.NewClient(nil)
	require.NoError(t, err)
	defer client.Close()
	return client.OptValue(kgo.SASL).([]sasl.Mechanism)[0]
}
