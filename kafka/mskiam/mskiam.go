// Package mskiam logs in to Amazon MSK with credentials from the AWS SDK, such as those of a role.
// It is a module of its own, so that other programs do not depend on the SDK.
//
//	settings, err := config.LoadDefaultConfig(ctx)
//	connection := kafka.Connection{Brokers: brokers, TLS: &tls.Config{}, Login: mskiam.Login(settings.Credentials)}
//
// No test reaches MSK. The tests compare the signature with that of the SDK's own signer.
package mskiam

import (
	"context"
	"errors"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/twmb/franz-go/pkg/sasl"
	iam "github.com/twmb/franz-go/pkg/sasl/aws"
)

// Login returns the mechanism AWS_MSK_IAM for kafka.Connection.Login. Each login asks the provider, so use a provider that
// caches, as that of config.LoadDefaultConfig does. If the provider is nil, fails or has no keys, the login fails.
// The region comes from the broker's host name, or else from the variable AWS_REGION.
func Login(provider aws.CredentialsProvider) sasl.Mechanism {
	return iam.ManagedStreamingIAM(func(ctx context.Context) (iam.Auth, error) {
		if provider == nil {
			return iam.Auth{}, errors.New("mskiam: the provider is nil: pass the Credentials of your aws.Config")
		}
		keys, err := provider.Retrieve(ctx)
		if err != nil {
			return iam.Auth{}, fmt.Errorf("mskiam: get AWS credentials: %w", err)
		}
		if !keys.HasKeys() {
			return iam.Auth{}, errors.New("mskiam: the provider returned no access key")
		}
		return iam.Auth{AccessKey: keys.AccessKeyID, SecretKey: keys.SecretAccessKey, SessionToken: keys.SessionToken}, nil
	})
}
