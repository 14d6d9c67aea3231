package postgres

import (
	"database/sql"
	"database/sql/driver"
	"net"
	"reflect"
)

// maxWrappers is how many layers, such as tracing, may lie around a driver's connection.
const maxWrappers = 8

// driverConn returns the driver's connection, or nil if conn is closed.
func driverConn(conn *sql.Conn) (raw any) {
	_ = conn.Raw(func(c any) error { // fails only on a closed connection
		raw = c
		return nil
	})
	return raw
}

// link describes a driver's connection.
type link struct {
	socket    net.Conn
	pid       int64 // of the server's process, as told at the login; a pooler makes one up
	cancelled bool  // lib/pq has given up the connection, as it does when the context of a running statement ends
}

// linkOf describes a connection of lib/pq or pgx. It returns the zero value for any other driver.
//
// lib/pq does not export its socket, and its Close first writes to it, which blocks behind a blocked write. So the socket is found
// by its type among the connection's fields. The driver sets that field only while it connects.
func linkOf(conn any) (l link) {
	switch c := unwrap(conn).(type) {
	case pgxConn:
		l.socket, l.pid = c.Conn().PgConn().Conn(), int64(c.Conn().PgConn().PID())
	case driver.Validator: // lib/pq
		v := reflect.Indirect(reflect.ValueOf(c))
		l.socket, l.cancelled = fieldOf[net.Conn](v), !c.IsValid()
		if pid := v.FieldByName("pid"); pid.CanInt() {
			l.pid = pid.Int()
		}
	}
	return l
}

// unwrap returns the connection of lib/pq or pgx under any wrappers, or nil for any other driver.
func unwrap(conn any) any {
	for range maxWrappers + 1 {
		if _, ok := conn.(pgxConn); ok {
			return conn
		}
		v := reflect.Indirect(reflect.ValueOf(conn))
		if v.Kind() != reflect.Struct {
			return nil
		}
		if v.Type().PkgPath() == "github.com/lib/pq" {
			return conn
		}
		conn = fieldOf[driver.Conn](v)
	}
	return nil
}

// fieldOf returns the first field of a struct that implements the interface T, exported or not. It returns nil if there is none.
func fieldOf[T any](v reflect.Value) (found T) {
	if !v.CanAddr() {
		addressable := reflect.New(v.Type()).Elem()
		addressable.Set(v)
		v = addressable
	}
	for n := range v.NumField() {
		if field := v.Field(n); field.Type().Implements(reflect.TypeFor[T]()) {
			found, _ = reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem().Interface().(T)
			break
		}
	}
	return found
}

// Cut closes a socket without waiting. It discards unsent data, so that a statement that was given up does not arrive much later.
func Cut(socket net.Conn) {
	switch s := socket.(type) {
	case interface{ NetConn() net.Conn }: // TLS would write a last message
		Cut(s.NetConn())
		return
	case *net.TCPConn:
		_ = s.SetLinger(0) // fails only on a closed socket
	}
	_ = socket.Close() // the call that waits on the socket reports the error
}
