// Package broker opens plain Kafka clients. Commands use them to read and administer topics, and benchmarks use them to measure the
// broker's own limit. The clients bypass the publisher and the subscriber of package kafka. Log reads the topics of
// PostgreSQL alone.
package broker

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/login"
	"github.com/millrace-go/millrace/internal/format/debezium"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/kafka"
)

// Options returns the options for a client that gives up when the brokers are unreachable.
func Options(connection kafka.Connection) []kgo.Opt {
	return append(connection.Options(nil), kgo.RetryTimeout(10*time.Second))
}

// NewClient returns a client with Options and the given options. It does not connect yet. The caller closes the client.
func NewClient(connection kafka.Connection, options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(Options(connection), options...)...)
}

// ReadTopic reads the topic from offset 0 to the high watermarks found now, ordered by partition and offset.
func ReadTopic(ctx context.Context, connection kafka.Connection, topic string) ([]*kgo.Record, error) {
	var records []*kgo.Record
	err := recording.ScanTopic(ctx, Options(connection), topic, func(r *kgo.Record) { records = append(records, r) })
	if err != nil {
		return nil, err
	}
	slices.SortFunc(records, func(a, b *kgo.Record) int {
		if a.Partition != b.Partition {
			return int(a.Partition - b.Partition)
		}
		return int(a.Offset - b.Offset)
	})
	return records, nil
}

// CreateTopics creates topics. If a topic of the same name is still being deleted, CreateTopics waits for that.
func CreateTopics(ctx context.Context, connection kafka.Connection, partitions int32, config map[string]*string, topics ...string) error {
	client, err := NewClient(connection)
	if err != nil {
		return err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	for _, topic := range topics {
		for {
			_, err := admin.CreateTopic(ctx, partitions, -1, config, topic)
			if err == nil {
				break
			}
			if !errors.Is(err, kerr.TopicAlreadyExists) {
				return fmt.Errorf("create topic %s: %w", topic, err)
			}
			if err := backoff.Sleep(ctx, 100*time.Millisecond); err != nil {
				return fmt.Errorf("create topic %s: it exists: %w", topic, err)
			}
		}
	}
	return nil
}

// DeleteTopics deletes topics and consumer groups. It ignores names that do not exist.
func DeleteTopics(ctx context.Context, connection kafka.Connection, groups, topics []string) error {
	client, err := NewClient(connection)
	if err != nil {
		return err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	// With leftover offsets, a group would start past the end of a later topic of the same name. Only existing groups are deleted,
	// because a broker that never had a group has no coordinator to ask.
	if len(groups) > 0 {
		err := ask.Repeat(ctx, client, func() error { return deleteGroups(ctx, admin, groups) })
		if err != nil {
			return err
		}
	}
	deleted, err := admin.DeleteTopics(ctx, topics...)
	if err != nil {
		return fmt.Errorf("delete topics: %w", err)
	}
	for _, d := range deleted {
		if d.Err != nil && !errors.Is(d.Err, kerr.UnknownTopicOrPartition) {
			return fmt.Errorf("delete topic %s: %w", d.Topic, d.Err)
		}
	}
	return nil
}

func deleteGroups(ctx context.Context, admin *kadm.Client, groups []string) error {
	there, err := admin.ListGroups(ctx)
	if err != nil {
		return fmt.Errorf("list groups: %w", err)
	}
	groups = slices.DeleteFunc(slices.Clone(groups), func(group string) bool { _, is := there[group]; return !is })
	if len(groups) == 0 {
		return nil
	}
	deleted, err := admin.DeleteGroups(ctx, groups...)
	if err != nil {
		return fmt.Errorf("delete groups: %w", err)
	}
	for _, d := range deleted {
		if d.Err != nil && !errors.Is(d.Err, kerr.GroupIDNotFound) {
			return fmt.Errorf("delete group %s: %w", d.Group, d.Err)
		}
	}
	return nil
}

// Header returns the last header of that name as a consumer sees it, "" if there is none.
func Header(r *kgo.Record, name string) string {
	for _, h := range slices.Backward(debezium.Restored(r).Headers) {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
}

// Refusal names the setting that made the broker or the client refuse the connection, and the remedy. Waiting does not fix a
// refusal. For every other error, such as an unreachable broker, Refusal returns "".
func Refusal(c kafka.Connection, err error) string {
	var (
		network  *net.OpError
		answered *kerr.Error
		closed   *kgo.ErrFirstReadEOF
		unusable *login.Error
	)
	mechanism, credentials := c.SASL.Mechanism, "kafka.sasl.username and kafka.sasl.password: the broker does not accept them" //nolint:gosec // names of settings
	if own, ok := c.Login.(*login.Mechanism); ok {
		mechanism, credentials = own.Name(), own.Settings()+": the broker does not accept these credentials"
	}
	switch {
	case errors.As(err, &unusable): // first, because the TLS errors of a token endpoint are not the broker's
		return unusable.Remedy
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return "kafka.tls.ca_file: none of its authorities has signed the broker's certificate; name the file of the one that has"
	case errors.As(err, new(x509.HostnameError)):
		return "kafka.tls.server_name: the broker's certificate is for other names; address the broker in kafka.brokers by one of them, or set this to one"
	case errors.As(err, new(x509.CertificateInvalidError)):
		return "kafka.brokers: the broker's certificate is not valid; renew it"
	case errors.As(err, new(tls.RecordHeaderError)):
		return "kafka.tls.enabled: the broker does not speak TLS on this port; name its TLS port in kafka.brokers"
	case errors.Is(err, kerr.SaslAuthenticationFailed):
		return credentials + " for " + mechanism
	case errors.Is(err, kerr.UnsupportedSaslMechanism), errors.Is(err, kerr.IllegalSaslState):
		return fmt.Sprintf("kafka.sasl.mechanism: the broker does not offer %s on this port; name another mechanism or port", mechanism)
	case errors.As(err, &network) && network.Op == "remote error": // a TLS alert
		return "kafka.tls.cert_file: the broker does not accept the certificate, or the lack of one; name one that its authorities have signed"
	case c.TLS == nil && errors.As(err, &closed), c.TLS == nil && !unreached(err) && !errors.As(err, &answered): // the answer was a TLS alert
		return "kafka.tls.enabled: the broker may want TLS on this port; set it to true"
	case mechanism == "" && errors.As(err, &closed):
		return "kafka.sasl.mechanism: the broker may want a login on this port; name the mechanism it offers, or a port without TLS with kafka.tls.enabled false"
	}
	return ""
}

// unreached reports whether no broker answered at all.
func unreached(err error) bool {
	var network net.Error
	return errors.As(err, &network) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) ||
		errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, kgo.ErrClientClosed)
}
