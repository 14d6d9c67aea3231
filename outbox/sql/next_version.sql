-- Returns the next version of an aggregate, starting at 1. It is one more than the highest returned before or in the outbox. The
-- row stays locked until the transaction ends, so versions follow the order of commits and have no gaps. A version that was
-- committed during the wait for the lock is found in the row itself.
-- $1 aggregate_type, $2 aggregate_id. One row.
-- Index: aggregate_version_pkey; outbox_aggregate_version_key, one probe from its end.
insert into {{schema}}.aggregate_version as v (aggregate_type, aggregate_id, version)
values ($1, $2, 1 + coalesce({{schema}}.last_version($1::text, $2::text), 0))
    on conflict (aggregate_type, aggregate_id) do update set version = greatest(v.version + 1, excluded.version)
returning version
