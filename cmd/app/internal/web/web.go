// Package web serves the console for "millrace run", with the login that a mounted console gets from its host.
package web

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// Work runs while the console is open at url.
type Work func(ctx context.Context, url string) error

// Serve listens on the configured address and serves the console while work runs. If the server fails, it cancels work's context.
// Without a password or a proxy's header, every request counts as one of localUser. The environment's default name is the database's.
func Serve(ctx context.Context, db *sql.DB, settings config.Console, pages console.Config, localUser string, work Work) error {
	l, err := newLogin(settings, localUser, pages.Logger)
	if err != nil {
		return fmt.Errorf("console: %w", err)
	}
	pages.Authorize, pages.HidePayloads, pages.Environment = userOf, settings.HidePayloads, settings.Environment
	if pages.Environment == "" {
		if err := postgres.QueryRow(ctx, db, "select current_database()").Scan(&pages.Environment); err != nil {
			return fmt.Errorf("console: %w", err)
		}
	}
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
	url := "http://" + listener.Addr().String() + "/"
	pages.Logger.Info("Console is open", watermill.LogFields{"url": url})
	if Unguarded(l.Console) {
		pages.Logger.Info("The console has no password. Put no proxy in front of it: the proxy's clients would all be operators", nil)
	}
	err = work(working, url)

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
