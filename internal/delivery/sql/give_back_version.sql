-- Takes back an aggregate's newest version if no event has it.
-- $1 aggregate_type, $2 aggregate_id, $3 the version. Rows affected: 0 or 1. Indexes: aggregate_version_pkey, outbox_aggregate_version_key.
update {{schema}}.aggregate_version set version = version - 1
 where aggregate_type = $1::text and aggregate_id = $2::text and version = $3::bigint and version > {{schema}}.last_version($1::text, $2::text)
returning version
