package testkit

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/tools/service"
)

// startTimeout covers a first start, which may download the service.
const startTimeout = 5 * time.Minute

// Environment starts PostgreSQL and Kafka and returns the variables, as NAME=value, that make other test processes use them.
// Both services end with this process.
func Environment() ([]string, error) {
	dsn, err := serverDSN()
	if err != nil {
		return nil, err
	}
	addresses, err := brokers()
	if err != nil {
		return nil, err
	}
	return []string{"MILLRACE_TEST_DATABASE_URL=" + dsn, "MILLRACE_TEST_KAFKA_BROKERS=" + strings.Join(addresses, ",")}, nil
}

// serverDSN is the address of the process's PostgreSQL server. When this process exits, the supervisor stops the server
// and removes its data.
var serverDSN = sync.OnceValues(func() (string, error) {
	if existing := os.Getenv("MILLRACE_TEST_DATABASE_URL"); existing != "" {
		return existing, nil
	}
	dir, err := os.MkdirTemp(memoryDir(), "millrace-test-")
	if err != nil {
		return "", err
	}
	if err := copySeed(dir); err != nil {
		return "", errors.Join(err, os.RemoveAll(dir))
	}
	server, err := startShared(dir, true)
	if err != nil {
		return "", errors.Join(err, os.RemoveAll(dir))
	}
	return server.DSN(), nil
})

// startShared starts a server that many tests can share.
func startShared(dir string, temporary bool) (*service.Postgres, error) {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	return service.StartPostgres(ctx, service.PostgresConfig{
		StateDir: dir,
		Version:  os.Getenv("MILLRACE_TEST_POSTGRES_VERSION"),
		// A test that crashes a server has its own, so this one need not survive a crash. Many tests share its connections.
		Settings:  map[string]string{"fsync": "off", "full_page_writes": "off", "max_connections": "500"},
		Temporary: temporary,
	})
}

// brokers are the addresses of the process's broker, which ends like the PostgreSQL server.
var brokers = sync.OnceValues(func() ([]string, error) {
	if existing := os.Getenv("MILLRACE_TEST_KAFKA_BROKERS"); existing != "" {
		return strings.Split(existing, ","), nil
	}
	real, err := realKafka()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "millrace-test-")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	broker, err := service.StartKafka(ctx, withVersion(service.KafkaConfig{StateDir: dir, Real: real, Temporary: true}))
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return broker.Brokers(), nil
})

// realKafka says which kind of broker the environment asks for.
func realKafka() (bool, error) {
	switch kind := os.Getenv("MILLRACE_TEST_KAFKA"); kind {
	case "":
		return os.Getenv("MILLRACE_TEST_KAFKA_VERSION") != "", nil
	case "embedded":
		return false, nil
	case "real":
		return true, nil
	default:
		return false, fmt.Errorf("MILLRACE_TEST_KAFKA is %q: neither embedded nor real", kind)
	}
}

// withVersion gives a real broker the release that the environment asks for, unless the test has chosen one.
func withVersion(config service.KafkaConfig) service.KafkaConfig {
	if config.Real && config.Version == "" {
		config.Version = os.Getenv("MILLRACE_TEST_KAFKA_VERSION")
	}
	return config
}
