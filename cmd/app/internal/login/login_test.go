package login_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/login"
	"github.com/millrace-go/millrace/config"
)

const (
	bearer = "OAUTHBEARER"
	iam    = "AWS_MSK_IAM"
	// host is only signed, never dialled.
	host = "b-1.example.kafka.eu-west-1.amazonaws.com:9098"
	keys = `{"Version":1,"AccessKeyId":"AKIDEXAMPLE","SecretAccessKey":"s3cret","SessionToken":"session"}`
)

func TestFirstMessageCarriesTheCredentials(t *testing.T) {
	for settings, want := range map[config.SASL]string{
		{Mechanism: bearer, Password: " Bearer a.b.c\r\n", Extensions: "x = 1, y=2,"}: "auth=Bearer a.b.c\x01x=1\x01y=2\x01\x01",
		{Mechanism: bearer, Command: " echo  a.b.c "}:                                 "auth=Bearer a.b.c\x01\x01",
		{Mechanism: iam, Username: "AKIDEXAMPLE", Password: "s3cret"}:                 `"x-amz-credential":"AKIDEXAMPLE/`,
		{Mechanism: iam, Password: keys}:                                              `"x-amz-credential":"AKIDEXAMPLE/`,
		{Mechanism: iam, Command: "echo " + keys}:                                     `"x-amz-security-token":"session"`,
	} {
		_, first, err := login.New(settings, nil).Authenticate(t.Context(), host)
		require.NoError(t, err)
		require.Contains(t, string(first), want)
		require.NotContains(t, string(first), "s3cret")
	}
}

func TestUnusableCredentialsAreExplainedWithoutTheSecret(t *testing.T) {
	t.Setenv("AWS_REGION", "")
	t.Setenv("AWS_DEFAULT_REGION", "")
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.NotEqual(t, "/elsewhere", r.URL.Path)
		w.Header().Set("Location", "/elsewhere")
		http.Error(w, "s3cret", map[string]int{"/moved": 307, "/refused": 401, "/down": 503}[r.URL.Path])
	}))
	defer endpoint.Close()
	client := func(path string) config.SASL {
		return config.SASL{Mechanism: bearer, Username: "id", Password: "s3cret", TokenURL: endpoint.URL + path}
	}
	for settings, remedy := range map[config.SASL]string{
		{Mechanism: bearer, Password: `{"token":"s3cret"}`}: "password: supply the token alone",
		{Mechanism: bearer, Command: "true"}:                "command: supply the token alone",
		{Mechanism: bearer, Command: "false s3cret"}:        "run it yourself",
		{Mechanism: bearer, Command: "seq 100000"}:          "run it yourself",
		{Mechanism: iam, Command: "echo s3cret"}:            "export-credentials",
		{Mechanism: iam, Password: keys}:                    "AWS_REGION",
		client("/moved"):                                    "token_url",
		client("/refused"):                                  "password",
		client("/down"):                                     "^$",
	} {
		_, _, err := login.New(settings, nil).Authenticate(t.Context(), "127.0.0.1:9098")
		var unusable *login.Error
		require.ErrorAs(t, err, &unusable, remedy)
		require.Regexp(t, remedy, unusable.Remedy)
		require.NotContains(t, err.Error(), "s3cret")
	}
}
