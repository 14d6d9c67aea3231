// Package migrations creates and upgrades Millrace's tables. The numbered files in sql/ and the version table are in goose's format.
//
// With a pipeline, set Migrate in its Config. Any other program calls [Up]:
//
//	err := migrations.Up(ctx, db, migrations.Config{})
//
// One shard keeps the order of each partition. If your tables exist already, leave Shards out, because the number cannot change.
//
// The table schema_version, in the same schema, records the applied versions. Any number of processes may migrate at once: one
// works and the others wait.
//
// It needs PostgreSQL 14 or newer. Every lock and setting ends with its transaction, so it works behind a transaction-mode pooler.
// To apply the DDL with your own tool, use the script from [SQL].
package migrations
