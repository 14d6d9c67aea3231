-- Works like next_version.sql, and in a serializable transaction like next_version_counter.sql. PostgreSQL calls the function only
-- if the case needs it, so such a transaction takes no predicate lock on the outbox.
-- $1 aggregate_type, $2 aggregate_id. One row.
-- Index: aggregate_version_pkey; outbox_aggregate_version_key, one probe from its end.
insert into {{schema}}.aggregate_version as v (aggregate_type, aggregate_id, version)
values ($1, $2, 1 + coalesce(case when current_setting('transaction_isolation') <> 'serializable' then {{schema}}.last_version($1::text, $2::text) end, 0))
    on conflict (aggregate_type, aggregate_id) do update set version = greatest(v.version + 1, excluded.version)
returning version
