// Package tables runs a relay's statements: claim, read, settle, park and sweep. Package engine decides which to run.
//
// Writes to a shard carry the owner's token and the database's anchor. So they change nothing after a takeover or a failover.
// A token names one claim, which is one ownership of a shard. The anchor is the identity of the running database: its system
// identifier, its start time, and a random id in an unlogged table. A restart, a crash or a failover changes it.
package tables
