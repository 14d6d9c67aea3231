package postgres

import (
	"context"
	"database/sql/driver"
	"errors"
	"reflect"

	"github.com/jackc/pgx/v5"
)

// errBusy has the words of pgx, which exports no error for this case.
var errBusy = errors.New("conn busy")

// Busy reports whether pgx sent nothing because rows or batch results were still open.
func Busy(err error) bool { return err != nil && err.Error() == errBusy.Error() }

// PGX returns the connection of pgx under a driver's connection and its wrappers, or nil for any other driver.
func PGX(conn any) *pgx.Conn {
	for range maxWrappers + 1 {
		if c, ok := conn.(interface{ Conn() *pgx.Conn }); ok {
			return c.Conn()
		}
		v := reflect.Indirect(reflect.ValueOf(conn))
		if v.Kind() != reflect.Struct || v.Type().PkgPath() == "github.com/lib/pq" {
			break
		}
		conn = fieldOf[driver.Conn](v)
	}
	return nil
}

// closePGX closes a connection of pgx. database/sql would only return it to its pgxpool.Pool, if it has one.
func closePGX(raw any) {
	if conn := PGX(raw); conn != nil {
		ctx, cancel := context.WithTimeout(context.Background(), Grace)
		defer cancel()
		_ = conn.Close(ctx) // pgx closes the socket in any case
	}
}
