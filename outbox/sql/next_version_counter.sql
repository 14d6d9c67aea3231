-- Works like next_version.sql, but does not read the outbox. So it takes no predicate lock in a serializable transaction.
-- $1 aggregate_type, $2 aggregate_id. One row. Index: aggregate_version_pkey.
insert into {{schema}}.aggregate_version as v (aggregate_type, aggregate_id, version)
values ($1, $2, 1)
    on conflict (aggregate_type, aggregate_id) do update set version = v.version + 1
returning version
