-- Says whether outbox.NextVersion has counted an aggregate up to a version.
-- $1 aggregate_type, $2 aggregate_id, $3 version. One row. Index: aggregate_version_pkey.
select exists (select from {{schema}}.aggregate_version where aggregate_type = $1::text and aggregate_id = $2::text and version >= $3::bigint)
