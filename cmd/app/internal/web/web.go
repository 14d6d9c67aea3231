// Package web serves the console for "millrace run", with the login that a mounted console gets from its host.
package web

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/internal/typed"
)

// Serve listens on the configured address and serves the console while work runs. If the server fails, it cancels work's context.
// Without a password, every request counts as one of localUser.
func Serve(ctx context.Context, db *sql.DB, settings config.Console, pages console.Config, localUser string, work func(context.Context) error) error {
	l := login{settings, cmp.Or(localUser, "console")}
	pages.Authorize, pages.HidePayloads = l.user, settings.HidePayloads
	handler, err := console.New(db, pages)
	if err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", settings.Listen)
	if err != nil {
		return fmt.Errorf("console: %w (choose another address with --console-listen)", err)
	}
	server := &http.Server{
		Handler: l.guard(handler), ReadHeaderTimeout: 5 * time.Second, ReadTimeout: time.Minute, WriteTimeout: time.Minute,
		IdleTimeout: time.Minute, MaxHeaderBytes: 64 << 10,
	}
	working, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() {
		ended <- server.Serve(listener)
		stop()
	}()
	pages.Logger.Info("Console is open", watermill.LogFields{"url": "http://" + listener.Addr().String() + "/"})
	err = work(working)

	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	if server.Shutdown(closing) != nil { // slow clients do not delay the exit
		err = errors.Join(err, server.Close())
	}
	if why := <-ended; !errors.Is(why, http.ErrServerClosed) {
		err = errors.Join(err, fmt.Errorf("the console stopped unexpectedly: %w", why))
	}
	return err
}

type login struct {
	config.Console
	localUser string
}

func (l login) open() bool { return l.Password == "" && l.ViewerPassword == "" }

// user identifies a request. Without a password it accepts only loopback host names: any web page can point its own name at
// 127.0.0.1, and the browser would then treat the console as part of that page's site.
func (l login) user(r *http.Request) console.User {
	name, password, _ := r.BasicAuth()
	switch {
	case l.open() && typed.Loopback(r.Host):
		return console.User{Name: l.localUser, Role: console.Operator}
	case matches(password, l.Password):
		return console.User{Name: strings.TrimSpace(name), Role: console.Operator}
	case matches(password, l.ViewerPassword):
		return console.User{Name: strings.TrimSpace(name), Role: console.Viewer}
	}
	return console.User{}
}

func matches(given, password string) bool {
	a, b := sha256.Sum256([]byte(given)), sha256.Sum256([]byte(password))
	return subtle.ConstantTimeCompare(a[:], b[:]) == 1 && password != ""
}

// guard tells a refused browser what it lacks.
func (l login) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case l.user(r).Name != "":
			next.ServeHTTP(w, r)
		case l.open():
			http.Error(w, "Open the console at localhost or 127.0.0.1. For other names, set MILLRACE_CONSOLE_PASSWORD.", http.StatusForbidden)
		default:
			w.Header().Set("WWW-Authenticate", `Basic realm="Millrace", charset="UTF-8"`)
			http.Error(w, "Log in with your own name, which goes to the audit, and the console's password.", http.StatusUnauthorized)
		}
	})
}
