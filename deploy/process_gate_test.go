//go:build gate

package deploy_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	patience = 2 * time.Minute
	tick     = 200 * time.Millisecond
)

var (
	programs  string // the folder of the built programs
	listening = regexp.MustCompile(`listen(?:=|":")([\d.:]+)`)

	build = sync.OnceValues(func() ([]byte, error) {
		return exec.Command("go", "build", "-C", "..", "-o", programs, "./cmd/app/millrace", "./examples/service").CombinedOutput()
	})
)

func TestMain(m *testing.M) {
	var err error
	if programs, err = os.MkdirTemp("", "millrace-deploy"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(programs)
	m.Run()
}

func program(t *testing.T, name string) string {
	t.Helper()
	out, err := build()
	require.NoError(t, err, "%s", out)
	return filepath.Join(programs, name)
}

// process is a program that runs as a container would run it, but on loopback.
type process struct {
	t            *testing.T
	cmd          *exec.Cmd
	log, address string
	exited       chan struct{}
}

// start returns when the process listens or has exited with 0.
func start(t *testing.T, name string, args node, environment []string) *process {
	t.Helper()
	p := &process{t: t, cmd: exec.Command(program(t, name)), log: filepath.Join(t.TempDir(), "log"), exited: make(chan struct{})}
	for _, arg := range args.items() {
		p.cmd.Args = append(p.cmd.Args, arg.String())
	}
	log, err := os.Create(p.log)
	require.NoError(t, err)
	defer log.Close()
	p.cmd.Stdout, p.cmd.Stderr = log, log
	p.cmd.Env = append(environment, "LISTEN=127.0.0.1:0", "MILLRACE_LISTEN=127.0.0.1:0", "MILLRACE_CONSOLE_LISTEN=127.0.0.1:0")
	require.NoError(t, p.cmd.Start())
	go func() {
		defer close(p.exited)
		_ = p.cmd.Wait() // ProcessState has the result
	}()
	t.Cleanup(func() {
		_ = p.cmd.Process.Kill() // it may have exited
		<-p.exited
		if text := read(t, p.log); t.Failed() {
			t.Log(p.cmd.Args, text[max(0, len(text)-2000):])
		}
	})
	require.Eventually(t, func() bool {
		if found := listening.FindStringSubmatch(read(t, p.log)); found != nil {
			p.address = found[1]
		}
		return p.address != "" || !p.runs()
	}, patience, 20*time.Millisecond)
	require.True(t, p.runs() || p.cmd.ProcessState.Success())
	return p
}

func (p *process) runs() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

func (p *process) get(path string, timeout time.Duration) (status int, body []byte, err error) {
	response, err := (&http.Client{Timeout: timeout}).Get("http://" + p.address + path)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	return response.StatusCode, body, err
}

// terminate sends SIGTERM and returns the exit code. The test fails if the process would have to be killed.
func (p *process) terminate(grace time.Duration) int {
	p.t.Helper()
	require.NoError(p.t, p.cmd.Process.Signal(syscall.SIGTERM))
	select {
	case <-p.exited:
	case <-time.After(grace):
		require.FailNow(p.t, fmt.Sprint(p.cmd.Args, " still runs after ", grace))
	}
	return p.cmd.ProcessState.ExitCode()
}
