package tables

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	// directPause is how long the direct connection stays unused after a failure.
	directPause = 10 * time.Second

	// writePause is how long the direct connection leaves writes to the pool after one has failed. The same holds for waits for the
	// standby. The connection's role may lack the privileges, and the server logs each try.
	writePause = 10 * time.Minute
)

// rareRead has the planner's settings of Direct. It is for a read on the pool whose estimated cost grows with the table.
var rareRead = postgres.Tx{Idle: postgres.SettleTimeout, Planning: postgres.IndexScans, Rollback: true}

// Direct is the relay's own connection for its frequent statements. It prepares them, because planning takes as long as running,
// and it gets rows in binary. It is only an optimisation: after any failure the pool is used instead. A nil Direct is valid.
//
// A relay without events still polls, so the connection itself is never idle. It rests when reads have found nothing for idleTime.
type Direct struct {
	db        *sql.DB
	connector *connector
	idleTime  time.Duration
	idle      *time.Timer // calls rest

	mu         sync.Mutex
	statements map[string]*sql.Stmt
	again      time.Time // not to be used before
	writeAgain time.Time
	waitAgain  time.Time
	found      time.Time // when a read has last found events
	resting    bool
}

// NewDirect does not connect. The caller has validated the address.
func NewDirect(address string, before postgres.BeforeConnect) *Direct {
	connector := &connector{address: address, before: before}
	db := sql.OpenDB(connector)
	db.SetMaxOpenConns(1)
	d := &Direct{db: db, connector: connector, idleTime: postgres.IdleTime(address), statements: map[string]*sql.Stmt{}}
	d.idle = time.AfterFunc(d.idleTime, d.rest)
	return d
}

// foundEvents postpones the rest. Only a second call within idleTime ends a rest, because a single event is not worth a login.
func (d *Direct) foundEvents() {
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.resting, d.found = d.resting && time.Since(d.found) >= d.idleTime, time.Now()
	d.idle.Reset(d.idleTime)
}

func (d *Direct) rest() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.resting = true
	d.disconnect()
}

// query runs a statement. It returns false if the caller should use the pool.
func (d *Direct) query(ctx context.Context, query string, args []any) (*sql.Rows, bool) {
	if d == nil {
		return nil, false
	}
	stmt, err := d.statement(ctx, query)
	if err != nil {
		return nil, false
	}
	rows, err := run(ctx, stmt, args)
	if err != nil {
		d.failed()
		return nil, false
	}
	return rows, true
}

// write runs a statement that changes rows, and calls row for each row of its result. It returns false if the caller should use the
// pool. If tried is true then, the statement may have been carried out.
//
// It does not wait for a running read, and so leaves a busy relay's writes to the pool. The next read does wait for its commit.
func (d *Direct) write(ctx context.Context, query string, args []any, row func(postgres.Scan) error) (ok, tried bool) {
	if d == nil || !d.mayWrite() {
		return false, false
	}
	stmt, err := d.statement(ctx, query)
	if err != nil {
		return false, false
	}
	d.connector.writes.Add(1)
	defer d.connector.writes.Add(-1)
	if err := eachRow(ctx, stmt, args, row); err != nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.writeAgain = time.Now().Add(writePause)
		return false, true
	}
	return true, true
}

// wait runs a wait for the standby. It returns false if the caller should use the pool.
func (d *Direct) wait(ctx context.Context, run func(context.Context, *sql.Conn) error) bool {
	if d == nil || !d.mayWait() {
		return false
	}
	err := postgres.OnConn(ctx, d.db, run)
	if postgres.State(err) == postgres.InsufficientPrivilege { // the connection can still read
		d.mu.Lock()
		defer d.mu.Unlock()
		d.waitAgain = time.Now().Add(writePause)
	} else if err != nil {
		d.failed()
	}
	return err == nil
}

func (d *Direct) mayWait() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	return !d.resting && !now.Before(d.again) && !now.Before(d.waitAgain)
}

func (d *Direct) mayWrite() bool {
	if d.db.Stats().Idle == 0 {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return !time.Now().Before(d.writeAgain)
}

func eachRow(ctx context.Context, stmt *sql.Stmt, args []any, row func(postgres.Scan) error) error {
	rows, err := run(ctx, stmt, args)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := row(rows.Scan); err != nil {
			return err
		}
	}
	return rows.Err()
}

// run passes arrays as text. pgx would parse that text, and encode each element again.
func run(ctx context.Context, stmt *sql.Stmt, args []any) (_ *sql.Rows, err error) {
	values := make([]any, len(args))
	for n, arg := range args {
		if values[n], err = driver.DefaultParameterConverter.ConvertValue(arg); err != nil {
			return nil, err
		}
	}
	return stmt.QueryContext(ctx, values...)
}

func (d *Direct) statement(ctx context.Context, query string) (*sql.Stmt, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.resting {
		d.disconnect() // rest may have found it in use
		return nil, errors.New("left alone until events flow")
	}
	if time.Now().Before(d.again) {
		return nil, fmt.Errorf("left alone until %s", d.again)
	}
	if stmt := d.statements[query]; stmt != nil {
		return stmt, nil
	}
	stmt, err := d.db.PrepareContext(ctx, query) //nolint:sqlclosecheck // kept until the connection closes
	if err != nil {
		d.again = time.Now().Add(directPause)
		return nil, err
	}
	d.statements[query] = stmt
	return stmt, nil
}

// failed closes the connection and prevents its use for directPause.
func (d *Direct) failed() {
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.again = time.Now().Add(directPause)
	d.disconnect()
}

// disconnect closes the connection, unless it is in use. The next statement opens another.
func (d *Direct) disconnect() {
	defer time.AfterFunc(closePatience, d.connector.cut).Stop()
	d.db.SetMaxIdleConns(0) // closes it
	d.db.SetMaxIdleConns(1)
}

// Close closes the connection and its statements.
func (d *Direct) Close() {
	if d == nil {
		return
	}
	d.idle.Stop()
	defer time.AfterFunc(closePatience, d.connector.cut).Stop()
	_ = d.db.Close() // no read is left that an error could affect
}

// closePatience limits closing the connection. The driver first closes each prepared statement, and waits for the answer.
const closePatience = 250 * time.Millisecond
