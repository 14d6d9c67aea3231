// Package blank is a database that can only begin and end transactions, and does nothing for them.
//
// sqlx and bun keep a transaction's settings in unexported fields, which only their own BeginTx fills. The adapters call it on this
// database, and then put the real *sql.Tx into the result. That needs no connection.
//
// Released adapters import this package from any later version of the root module, so never change its API.
package blank

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
)

// Begin calls begin with a blank pool, and returns its result. The pool is closed afterwards, and the transaction is rolled back, so
// database/sql leaves no goroutine behind.
func Begin[Tx driver.Tx](begin func(*sql.DB) (Tx, error)) (Tx, error) {
	db := sql.OpenDB(nothing{})
	defer db.Close()
	tx, err := begin(db)
	if err != nil {
		return tx, err
	}
	if err := tx.Rollback(); !errors.Is(err, sql.ErrTxDone) { // the end of its context rolls it back too
		return tx, err
	}
	return tx, nil
}

// nothing is the connector, the driver, the connection and the transaction.
type nothing struct{}

func (nothing) Connect(context.Context) (driver.Conn, error) { return nothing{}, nil }
func (nothing) Driver() driver.Driver                        { return nothing{} }
func (nothing) Open(string) (driver.Conn, error)             { return nothing{}, nil }
func (nothing) Prepare(string) (driver.Stmt, error)          { return nil, errors.ErrUnsupported }
func (nothing) Begin() (driver.Tx, error)                    { return nothing{}, nil }
func (nothing) Commit() error                                { return nil }
func (nothing) Rollback() error                              { return nil }
func (nothing) Close() error                                 { return nil }
