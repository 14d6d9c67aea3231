//go:build unix

package millracetest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/millrace-go/millrace/internal/tools/service/supervision"
)

// ownServer starts the server of this process. Its supervisor removes it when the process ends.
var ownServer = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "millracetest-")
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	started, err := supervision.StartPostgres(ctx, supervision.PostgresConfig{
		StateDir: dir, Temporary: true, Settings: map[string]string{"fsync": "off", "max_connections": "500"},
	})
	if err != nil {
		return "", fmt.Errorf("set %s, because no server could be started: %w", serverVariable, errors.Join(err, os.RemoveAll(dir)))
	}
	return started.DSN(), nil
})
