-- Records an attempt of an operation, or updates its outcome.
-- $1 id, $2 attempt, $3 aggregate type, $4 aggregate id, $5 version, $6 event_ids, $7 outcome. No rows. Index: operation_pkey.
insert into {{schema}}.operation as o (id, attempt, aggregate_type, aggregate_id, version, event_ids, outcome)
values ($1::text, $2::integer, $3::text, $4::text, $5::bigint, $6::text[], $7::text)
    on conflict (id, attempt) do update set version = excluded.version, event_ids = excluded.event_ids, outcome = excluded.outcome
