-- Moves events that were delivered and blocked during a refill to their places among the refilled events. Their keys are locked.
-- $1 consumer, $2 topic, $3 event_ids, $4 places. No rows. Index: inbox_pkey, inbox_key_idx.
with moved as materialized (
  select i.consumer, i.event_id, e.place
    from unnest($3::text[], $4::bigint[]) as e(id, place)
   cross join lateral (select * from {{schema}}.inbox where consumer = (select $1::text) and event_id = e.id offset 0) i
   where i.state = 'blocked' and i.sequence >= 0 and i.topic = $2::text
     and (select h.sequence < 0 from {{schema}}.inbox h
           where h.consumer = $1::text and h.topic = $2::text and h.key_hash = i.key_hash and h.state in ('parked', 'blocked')
           order by h.sequence limit 1)
)
update {{schema}}.inbox i
   set sequence = moved.place - 4611686018427387904
  from moved
 where i.consumer = moved.consumer and i.event_id = moved.event_id
