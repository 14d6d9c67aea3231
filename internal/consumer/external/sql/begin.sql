-- Records that a step of an external effect has begun, and returns its state. An existing step keeps its state.
-- $1 consumer, $2 event_id, $3 step, $4 idempotency key, $5 hash of the aggregate or null,
-- $6 whether to respect the event's lease, $7 the holder of the caller's own lease, or '',
-- $8 milliseconds after the first unknown try within which another may begin, or null.
-- One row, unless the step has begun under another delivery's lease: the Answer, the outcome, and whether that is null.
-- Indexes: external_effect_pkey, inbox_call_pkey.
insert into {{schema}}.external_effect as e (consumer, event_id, step, idempotency_key, state, aggregate_hash)
values ($1::text, $2::text, $3::text, $4::text, 'begun', $5::bytea)
    on conflict (consumer, event_id, step) do update
   set repeated_at = case when e.state = 'begun' and {{schema}}.clock() - e.begun_at >= $8::bigint * interval '1 millisecond'
                          then e.repeated_at else {{schema}}.clock() end,
       aggregate_hash = coalesce(e.aggregate_hash, excluded.aggregate_hash)
 where e.state = 'done' or not $6::boolean
    or not exists (select from {{schema}}.inbox_call c where c.consumer = $1::text and c.event_id = $2::text and c.holder::text <> $7::text)
returning case when e.state = 'done' then 'recorded'
               when {{schema}}.clock() - e.begun_at >= $8::bigint * interval '1 millisecond' then 'expired'
               else 'begun' end,
          e.outcome, e.outcome is null
