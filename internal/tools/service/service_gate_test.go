//go:build gate

package service_test

import (
	"bufio"
	"encoding/json"
	"os"
	"os/exec"
	"testing"
	"time"

	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/service"
)

func TestPostgresKeepsRowsAndAddressAcrossARestart(t *testing.T) {
	config := service.PostgresConfig{StateDir: stateDir(t), Settings: map[string]string{"work_mem": "5MB"}}
	first := startPostgres(t, config)
	require.Contains(t, first.Source(), "PostgreSQL")
	query(t, first.DSN(), "create table kept as select 42 as id")
	require.NoError(t, first.Stop())
	require.NoError(t, first.Stop(), "a second stop changes nothing")
	require.False(t, service.Alive(first.PID()))

	second := startPostgres(t, first.Config())

	require.Equal(t, first.DSN(), second.DSN())
	require.Equal(t, "42", query(t, second.DSN(), "select id from kept"))
	require.Equal(t, "5MB", query(t, second.DSN(), "show work_mem"))
	require.Equal(t, "on", query(t, second.DSN(), "show fsync"))
	require.Equal(t, "127.0.0.1", query(t, second.DSN(), "show listen_addresses"))
}

func TestAKilledParentLeavesNoServerBehind(t *testing.T) {
	dir := stateDir(t)
	parent := exec.Command(os.Args[0])
	parent.Env = append(os.Environ(), parentVariable+"="+dir)
	parent.Stderr = os.Stderr
	stdout, err := parent.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, parent.Start())
	line, err := bufio.NewReader(stdout).ReadBytes('\n')
	require.NoError(t, err)
	var servers started
	require.NoError(t, json.Unmarshal(line, &servers))
	require.Len(t, servers.PIDs, 2)
	for _, pid := range servers.PIDs {
		require.True(t, service.Alive(pid))
	}

	require.NoError(t, parent.Process.Kill())
	require.Error(t, parent.Wait())

	// The next start does not have to wait for that: it waits for the state directory itself.
	again := startPostgres(t, service.PostgresConfig{StateDir: dir})
	require.NoError(t, again.Stop())
	for _, pid := range servers.PIDs {
		require.Eventually(t, func() bool { return !service.Alive(pid) }, 30*time.Second, 10*time.Millisecond)
	}
}

func TestTemporaryStateIsRemovedWithTheServer(t *testing.T) {
	postgresDir, kafkaDir := stateDir(t), stateDir(t)
	postgres := startPostgres(t, service.PostgresConfig{StateDir: postgresDir, Temporary: true})
	kafka := startKafka(t, service.KafkaConfig{StateDir: kafkaDir, Real: realKafka(), Temporary: true})

	require.NoError(t, postgres.Stop())
	require.NoError(t, kafka.Stop())

	require.NoDirExists(t, postgresDir)
	require.NoDirExists(t, kafkaDir)
}
