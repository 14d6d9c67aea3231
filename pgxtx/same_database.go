package pgxtx

import (
	"fmt"
	"maps"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/millrace-go/millrace/internal/database/nesting"
)

// checkDatabase returns nil if conn is db's connection, or has the settings of db's pool. A pgx.Tx does not tell its pool.
func checkDatabase(db Beginner, conn *pgx.Conn) error {
	same := false
	switch db := db.(type) {
	case *pgx.Conn:
		same = db == conn
	case *pgxpool.Conn:
		same = db.Conn() == conn
	case interface{ Config() *pgxpool.Config }:
		return compareSettings(db.Config().ConnConfig, conn.Config())
	}
	if !same {
		return nesting.ErrOtherDatabase
	}
	return nil
}

func compareSettings(ofPool, ofConn *pgx.ConnConfig) error {
	if isUnparsed(ofPool) && isUnparsed(ofConn) && ofPool.Connect2String == ofConn.Connect2String {
		return nil
	}
	a, poolErr := parsed(ofPool)
	b, connErr := parsed(ofConn)
	if poolErr != nil || connErr != nil { // pgx's error quotes the address
		return fmt.Errorf("%w: its connection string differs from the pool's, and pgx.ParseConfig cannot read both: "+
			"begin the transaction on that pool, or call pgxtx.Independent", nesting.ErrCannotJoin)
	}
	if a.Host != b.Host || a.Port != b.Port || a.Database != b.Database || a.User != b.User || !maps.Equal(a.RuntimeParams, b.RuntimeParams) {
		return nesting.ErrOtherDatabase
	}
	return nil
}

// isUnparsed reports whether config comes from pgxpool.New2 or pgx.Connect2. It then has the connection string, but no host or database.
func isUnparsed(config *pgx.ConnConfig) bool { return config.Connect2Options != nil }

func parsed(config *pgx.ConnConfig) (*pgx.ConnConfig, error) {
	if isUnparsed(config) {
		return pgx.ParseConfig(config.Connect2String)
	}
	return config, nil
}
