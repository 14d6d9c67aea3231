package cli

import (
	"context"
	"io"
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/cmd/app/internal/trials/demo"
	"github.com/millrace-go/millrace/lab"
)

// MainWithoutOneRecord works like Main, but removes an event's only record from the demo's evidence.
func MainWithoutOneRecord(args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return main(args, &command.App{Stdin: stdin, Stdout: stdout, Stderr: stderr, Tamper: func(e *demo.Evidence) {
		times := map[string]int{}
		for _, r := range e.Records {
			times[r.EventID]++
		}
		i := slices.IndexFunc(e.Records, func(r lab.Record) bool { return times[r.EventID] == 1 })
		e.Records = slices.Delete(e.Records, i, i+1)
	}})
}

// NewRoleMetrics names the roles of a process.
func NewRoleMetrics(roles ...string) prometheus.Collector { return newRoleMetrics(roles) }

// Serve serves on address until the test calls end.
func Serve(ctx context.Context, address string, handler http.Handler) (at string, end func() error, err error) {
	s, err := serve(ctx, address, handler)
	if err != nil {
		return "", nil, err
	}
	return s.address(), s.close, nil
}

// MaxConnections is how many clients are served at once.
const MaxConnections = maxConnections
