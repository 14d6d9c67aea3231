package sqlxtx

import (
	"context"
	"database/sql"

	"github.com/jmoiron/sqlx"
)

// Exec replaces db.ExecContext in code that a handler may call. A statement on db itself would commit separately, so each retry would
// repeat it. Exec, [NamedExec], [Get] and [Select] are short for [Join] with one statement, so a failed statement does not end the
// handler's transaction. Several statements are faster in one Join.
func Exec(ctx context.Context, db *sqlx.DB, query string, args ...any) (result sql.Result, err error) {
	err = Join(ctx, db, sql.LevelDefault, func(ctx context.Context, tx *sqlx.Tx) (err error) {
		result, err = tx.ExecContext(ctx, query, args...)
		return err
	})
	return result, err
}

// NamedExec replaces db.NamedExecContext. See [Exec].
func NamedExec(ctx context.Context, db *sqlx.DB, query string, arg any) (sql.Result, error) {
	query, args, err := db.BindNamed(query, arg)
	if err != nil {
		return nil, err
	}
	return Exec(ctx, db, query, args...)
}

// Get replaces db.GetContext, which would not see what the handler has written. See [Exec].
func Get(ctx context.Context, db *sqlx.DB, dest any, query string, args ...any) error {
	return Join(ctx, db, sql.LevelDefault, func(ctx context.Context, tx *sqlx.Tx) error {
		return tx.GetContext(ctx, dest, query, args...)
	})
}

// Select replaces db.SelectContext, which would not see what the handler has written. See [Exec].
func Select(ctx context.Context, db *sqlx.DB, dest any, query string, args ...any) error {
	return Join(ctx, db, sql.LevelDefault, func(ctx context.Context, tx *sqlx.Tx) error {
		return tx.SelectContext(ctx, dest, query, args...)
	})
}
