-- Records that a step of an external effect has begun, and returns its state. An existing step keeps its state.
-- $1 consumer, $2 event_id, $3 step, $4 idempotency key, $5 hash of the aggregate or null.
-- Rows: 1, whether it is done, its outcome, and whether that is null. Index: external_effect_pkey.
insert into {{schema}}.external_effect as e (consumer, event_id, step, idempotency_key, state, aggregate_hash)
values ($1::text, $2::text, $3::text, $4::text, 'begun', $5::bytea)
    on conflict (consumer, event_id, step) do update
   set repeated_at = {{schema}}.clock(), aggregate_hash = coalesce(e.aggregate_hash, excluded.aggregate_hash)
returning e.state = 'done', e.outcome, e.outcome is null
