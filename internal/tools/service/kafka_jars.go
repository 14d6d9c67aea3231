package service

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/millrace-go/millrace/internal/tools/service/supervised"
)

// These are the oldest and the newest release of Apache Kafka that the tests use.
const (
	OldestKafka = "3.9.2"
	NewestKafka = "4.4.0"
)

//go:embed kafka_pom.xml
var kafkaPOM []byte

// kafkaJars returns the directory of Kafka's jars, which are fetched through Maven the first time. The directory is
// renamed into place, so concurrent processes never see an incomplete set.
func kafkaJars(ctx context.Context, s supervised.Spec) (string, error) {
	jars := filepath.Join(s.CacheDir, "kafka-"+s.Version)
	if supervised.Exists(jars) {
		return jars, nil
	}
	mvn, err := exec.LookPath("mvn")
	if err != nil {
		return "", fmt.Errorf("fetching Kafka %s needs Maven on PATH (on Debian the package maven), or use the embedded Kafka: %w", s.Version, err)
	}
	work, err := os.MkdirTemp(s.CacheDir, "kafka-fetch-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(work)
	pom := filepath.Join(work, "pom.xml")
	if err := os.WriteFile(pom, kafkaPOM, 0o644); err != nil {
		return "", err
	}
	fetched := filepath.Join(work, "lib")
	fetch := exec.CommandContext(ctx, mvn, "-q", "-B", "-f", pom, "dependency:copy-dependencies",
		"-Dkafka.version="+s.Version, "-DincludeScope=runtime", "-DoutputDirectory="+fetched)
	fetch.WaitDelay = time.Second
	if output, err := fetch.CombinedOutput(); err != nil {
		return "", fmt.Errorf("fetch Kafka %s through Maven: %w\n%s", s.Version, err, bytes.TrimSpace(output))
	}
	if err := os.Rename(fetched, jars); err != nil && !supervised.Exists(jars) {
		return "", errors.Join(errors.New("keep the fetched jars"), err)
	}
	return jars, nil
}
