package postgres

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"sync"
	"time"
)

const (
	// patience is how long a request for a connection may take before a second one starts. The first continues, because the login
	// may only be slow.
	patience = 3 * time.Second

	// loginBound is how long a pool that has room may take to connect.
	loginBound = time.Minute

	// While a pool has manyStuck requests and gets no connection, it starts only one request for each period of patience. With
	// maxStuck requests, it is only asked for idle connections.
	manyStuck, maxStuck = 16, 1024
)

// acquire takes a connection from the pool, and returns when ctx ends at the latest.
//
// lib/pq ignores the context during the login, and its socket is out of reach until the login is over. So each request has its
// own goroutine, which can be left behind. It ends with connect_timeout, with the server's answer, or when TCP gives up.
// Without connect_timeout, lib/pq can also block when it cancels a prepared statement.
func acquire(ctx context.Context, db *sql.DB) (*sql.Conn, error) {
	if behind := StateOf(db).unhooked; behind != nil && behind.Stat().IdleConns() > 0 {
		if conn, err := acquireIdle(ctx, db); !errors.Is(err, ErrSilent) {
			return conn, err
		}
	}
	for ctx.Err() == nil {
		conn, err := acquireWithinBound(ctx, db)
		if !errors.Is(err, ErrSilent) || !Exhausted(db) {
			return conn, err
		}
	}
	return nil, ctx.Err()
}

// acquireIdle asks a pgx pool that has an idle connection. Such a pool obeys its context, so the request needs no goroutine,
// and wakes no second thread. After patience, acquireIdle returns ErrSilent.
func acquireIdle(ctx context.Context, db *sql.DB) (*sql.Conn, error) {
	bounded, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	conn, err := db.Conn(bounded)
	(&request{db: db}).finish(err == nil)
	switch {
	case err == nil:
		return conn, nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case bounded.Err() == nil:
		return nil, err
	}
	if !Exhausted(db) { // otherwise another caller has taken the idle connection
		go checkIdle(db) //nolint:gosec // it serves all callers of the pool, and has its own time limit
	}
	return nil, ErrSilent
}

func acquireWithinBound(ctx context.Context, db *sql.DB) (*sql.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer)
	timer := time.NewTimer(patience)
	defer timer.Stop()
	var last *request
	for range loginBound / patience {
		if (last == nil || !Exhausted(db)) && admit(db) {
			last = &request{db: db}
			go last.run(ctx, answers)
		}
		select {
		case a := <-answers:
			return a.conn, a.err
		case <-ctx.Done():
			last.markStuck()
			return nil, ctx.Err()
		case <-timer.C:
			timer.Reset(patience)
			if !Exhausted(db) {
				last.markStuck()
				// pgx pings an idle connection before it hands it out.
				go checkIdle(db) //nolint:gosec // it serves all callers of the pool, and has its own time limit
			}
		}
	}
	return nil, ErrSilent
}

type answer struct {
	conn *sql.Conn
	err  error
}

// request is one call of sql.DB.Conn. The mutex of jams guards its flags.
type request struct {
	db          *sql.DB
	stuck, over bool
}

// jam counts the stuck requests of a pool.
type jam struct {
	stuck int
	next  time.Time // of the next request; zero after the pool has delivered a connection
}

// jams has an entry for a pool only while that pool has stuck requests. All components that use the pool share it.
var jams = struct {
	sync.Mutex
	of map[*sql.DB]*jam
}{of: map[*sql.DB]*jam{}}

// admit reports whether another request may start.
func admit(db *sql.DB) bool {
	jams.Lock()
	defer jams.Unlock()
	j := jams.of[db]
	switch {
	case j == nil || j.stuck < manyStuck || db.Stats().Idle > 0:
		return true
	case j.stuck >= maxStuck || time.Now().Before(j.next):
		return false
	case !j.next.IsZero():
		j.next = time.Now().Add(patience)
	}
	return true
}

func (r *request) run(ctx context.Context, answers chan<- answer) {
	conn, err := r.db.Conn(ctx)
	r.finish(err == nil)
	select {
	case answers <- answer{conn, err}:
	case <-ctx.Done():
		if err == nil {
			_ = conn.Close() // back to the pool
		}
	}
}

func (r *request) finish(connected bool) {
	jams.Lock()
	defer jams.Unlock()
	r.over = true
	j := jams.of[r.db]
	if j != nil && connected {
		j.next = time.Time{}
	}
	if r.stuck {
		if j.stuck--; j.stuck == 0 {
			delete(jams.of, r.db)
		}
	}
}

// markStuck counts a request that is still running. r may be nil.
func (r *request) markStuck() {
	jams.Lock()
	defer jams.Unlock()
	if r == nil || r.over || r.stuck {
		return
	}
	r.stuck = true
	j := jams.of[r.db]
	if j == nil {
		j = &jam{}
		jams.of[r.db] = j
	}
	j.stuck++
	if j.next.IsZero() {
		j.next = time.Now()
	}
}

// checkIdle closes the idle connections that do not answer. A firewall that forgot one connection has usually forgotten the others
// too, and each of them would cost a caller its whole time limit.
func checkIdle(db *sql.DB) {
	checking := &StateOf(db).checkingIdle
	if checking.Swap(true) {
		return
	}
	defer checking.Store(false)
	ctx, cancel := context.WithTimeout(context.Background(), Grace)
	defer cancel()
	EachIdle(ctx, db, func(conn *sql.Conn) error { return conn.PingContext(ctx) })
}

// EachIdle checks all idle connections of a pool at the same time, and closes those for which check fails. It returns at most
// Grace after ctx has ended.
func EachIdle(ctx context.Context, db *sql.DB, check func(*sql.Conn) error) {
	var taken, checked sync.WaitGroup
	taking, cancel := context.WithTimeout(ctx, Grace) // another caller may have been faster
	defer cancel()
	idle := db.Stats().Idle
	taken.Add(idle)
	for range idle {
		checked.Go(func() {
			conn, err := acquire(taking, db)
			taken.Done()
			if err != nil {
				return
			}
			l := &loan{db: db, conn: conn, cancel: func() {}}
			l.watch(ctx)
			defer l.giveBack()
			if check(conn) != nil {
				Discard(conn)
				return
			}
			taken.Wait() // or the pool would hand out this connection again
		})
	}
	checked.Wait()
}

// Discard closes a connection instead of returning it to its pool.
func Discard(conn *sql.Conn) {
	_ = conn.Raw(discard) // database/sql returns the error of discard
}

// discard is the function for sql.Conn.Raw that makes database/sql close the connection.
func discard(raw any) error {
	closePGX(raw)
	return driver.ErrBadConn
}
