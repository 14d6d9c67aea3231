// Slower tests of this package run with: go test -tags gate,full ./migrations

package migrations_test

import (
	"flag"
	"path/filepath"
	"time"
)

const (
	testTimeout  = 10 * time.Second
	pollInterval = 5 * time.Millisecond
)

var update = flag.Bool("update", false, "rewrite the golden files")

// newest is the number of the last migration.
var newest = func() int {
	files, err := filepath.Glob("sql/[0-9]*.sql")
	if err != nil {
		panic(err)
	}
	return len(files)
}()
