-- Works like next_version.sql, and in a serializable transaction like next_version_counter.sql. PostgreSQL runs the subquery only
-- if the case needs it, so such a transaction takes no predicate lock on the outbox.
-- $1 aggregate_type, $2 aggregate_id. One row.
-- Index: aggregate_version_pkey; outbox_aggregate_version_key, one probe from its end.
insert into {{schema}}.aggregate_version as v (aggregate_type, aggregate_id, version)
values ($1, $2, 1 + coalesce(case when current_setting('transaction_isolation') <> 'serializable' then
                                    (select o.aggregate_version
                                       from {{schema}}.outbox o
                                      where o.aggregate_type = $1::text and o.aggregate_id = $2::text
                                      order by o.aggregate_version desc limit 1) end, 0))
    on conflict (aggregate_type, aggregate_id) do update set version = greatest(v.version + 1, excluded.version)
returning version
