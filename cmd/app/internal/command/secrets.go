package command

import (
	"context"
	"crypto/tls"
	"errors"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/millrace-go/millrace/cmd/app/internal/login"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/usertext"
	"github.com/millrace-go/millrace/kafka"
)

// DatabaseLogin reads the user and password from the file that database_url came from, or is nil without such a file. It ignores
// the rest of the address, because one pool must never reach two databases.
func DatabaseLogin(c config.Config) postgres.ReadLogin { return loginFrom(c.DatabaseURLFile) }

func loginFrom(file string) postgres.ReadLogin {
	if file == "" {
		return nil
	}
	type account struct{ user, password string }
	read := reread(account{}, func() (account, error) {
		address, err := readSecret(file)
		if err != nil {
			return account{}, err
		}
		parsed, err := postgres.ParsePGX(address)
		if err != nil {
			return account{}, err
		}
		return account{parsed.User, parsed.Password}, nil
	}, file)
	return func(ctx context.Context) (string, string, error) {
		l, err := read(ctx)
		return l.user, l.password, err
	}
}

// Connection converts the Kafka settings. An unusable file is a usage error. Each connection to a broker reads the files again.
func Connection(c config.Kafka) (kafka.Connection, error) {
	result, err := loadConnection(c)
	if err != nil {
		return result, err
	}
	if file := c.SASL.PasswordFile; file != "" && c.SASL.Mechanism != "" {
		result.ReadPassword = reread(c.SASL.Password, func() (string, error) { return readSecret(file) }, file)
	}
	if mechanism := login.New(c.SASL, result.ReadPassword); mechanism != nil {
		result.Login, result.SASL, result.ReadPassword = mechanism, kafka.SASL{}, nil
	}
	if result.TLS != nil {
		result.ReadTLS = reread(result.TLS, func() (*tls.Config, error) {
			fresh, err := loadConnection(c)
			return fresh.TLS, err
		}, c.TLS.CAFile, c.TLS.CertFile, c.TLS.KeyFile)
	}
	return result, nil
}

// reread returns a function that loads a secret from its files. While they are unusable, it returns the last good value: a file may
// be half replaced, or deleted after the start. A pipe can be read only once.
func reread[T any](last T, load func() (T, error), files ...string) func(context.Context) (T, error) {
	var mu sync.Mutex
	return func(context.Context) (T, error) {
		mu.Lock()
		defer mu.Unlock()
		if !slices.ContainsFunc(files, irregular) {
			if fresh, err := load(); err == nil {
				last = fresh
			}
		}
		return last, nil
	}
}

func irregular(file string) bool {
	info, err := os.Stat(file)
	return err == nil && !info.Mode().IsRegular()
}

func readSecret(file string) (string, error) {
	content, err := usertext.ReadFile(file, maxPEM)
	secret := strings.TrimRight(string(content), "\r\n")
	if err == nil && secret == "" {
		err = errors.New("the file is empty")
	}
	return secret, err
}
