package testkit

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/migrations"
)

// Each package's tests start a server. They copy its data from a seed in the user's cache, which has the migrated template already.

// seedLife is how long one seed serves. The migrations store their time, and tests must not depend on the age of a cache.
const seedLife = 30 * time.Minute

// copySeed fills an empty state directory with a stopped server's data.
func copySeed(dir string) error {
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}
	template, err := templateName(migrations.Config{})
	if err != nil {
		return err
	}
	name := fmt.Sprintf("%s-%s-%d", template, os.Getenv("MILLRACE_TEST_POSTGRES_VERSION"), time.Now().Truncate(seedLife).Unix())
	seed := filepath.Join(cache, "millrace-test-seeds", name)
	if _, err := os.Stat(seed); err == nil {
		return copyData(seed, dir)
	}
	if err := initialize(dir); err != nil {
		return err
	}
	return errors.Join(keepSeed(dir, seed), removeOldSeeds(filepath.Dir(seed)))
}

// initialize makes the data of a seed in dir.
func initialize(dir string) error {
	server, err := startShared(dir, false)
	if err != nil {
		return err
	}
	_, err = ensureTemplate(server.DSN(), migrations.Config{})
	if err := errors.Join(err, cheapenLogin(server.DSN()), server.Stop()); err != nil {
		return err
	}
	return os.Remove(filepath.Join(dir, "postgres", "port")) // all copies would try the same port
}

// cheapenLogin stores the example password as an MD5 hash. Tests log in thousands of times, and SCRAM is slow by design.
func cheapenLogin(dsn string) error {
	address, err := url.Parse(dsn)
	if err != nil {
		return err
	}
	password, _ := address.User.Password()
	return execute(dsn, "set password_encryption = md5; alter role current_user password "+pq.QuoteLiteral(password))
}

// keepSeed stores the data of dir as a seed. If several processes do that at the same time, the first to finish wins.
func keepSeed(dir, seed string) error {
	if err := os.MkdirAll(filepath.Dir(seed), 0o700); err != nil {
		return err
	}
	draft, err := os.MkdirTemp(filepath.Dir(seed), "draft-")
	if err != nil {
		return err
	}
	if err = copyData(dir, draft); err == nil {
		if err = os.Rename(draft, seed); errors.Is(err, os.ErrExist) {
			err = nil
		}
	}
	return errors.Join(err, os.RemoveAll(draft))
}

func removeOldSeeds(dir string) error {
	seeds, err := os.ReadDir(dir)
	for _, seed := range seeds {
		// Another process may have removed the seed since.
		if info, gone := seed.Info(); gone == nil && time.Since(info.ModTime()) > 2*seedLife {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, seed.Name())))
		}
	}
	return err
}

// copyData keeps the files' modes and owners, which PostgreSQL checks.
func copyData(from, to string) error {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	cp := exec.CommandContext(ctx, "cp", "-Rp", filepath.Join(from, "postgres"), to) //nolint:gosec // both are the kit's own directories
	if output, err := cp.CombinedOutput(); err != nil {
		return fmt.Errorf("copy the data of PostgreSQL: %w: %s", err, output)
	}
	return nil
}
