-- Makes the earliest event of each locked key its parked one, unless the consumer can already see another. Deletes the row of a key
-- without events. Ends the hold of the keys that are complete. due_at marks the parked event: see release_keys.sql.
-- $1 consumer, $2 topic, $3 hold in ms, $4 distinct SHA-256 of the record keys, $5 for each, whether it is complete.
-- No rows. Index: inbox_key_idx, inbox_pkey, inbox_key_pkey.
with key as materialized (
  select $1::text as consumer, $2::text as topic, k.key_hash, k.complete, p.event_id as parked, p.held, b.event_id as blocked,
         b.sequence < 0 as refilled, b.event_id is not null and (p.event_id is null or p.held and b.sequence < p.sequence) as replaced
    from unnest($4::bytea[], $5::boolean[]) as k(key_hash, complete)
    left join lateral (
         select event_id, sequence, sequence < 0 and attempts = 0 and claim = 0 and due_at > (select {{schema}}.clock()) as held
           from {{schema}}.inbox
          where consumer = $1::text and topic = $2::text and key_hash = k.key_hash and state in ('parked', 'blocked') and due_at is not null
          order by sequence limit 1) p on true
    left join lateral (
         select event_id, sequence from {{schema}}.inbox
          where consumer = $1::text and topic = $2::text and key_hash = k.key_hash and state = 'blocked'
          order by sequence limit 1) b on true
), change(consumer, event_id, state, hold) as materialized (
  select consumer, blocked, 'parked', case when refilled and not complete then $3::bigint else 0 end from key where replaced
  union all
  select consumer, parked, 'blocked', null from key where replaced and held
  union all
  select consumer, parked, 'parked', 0 from key where not replaced and held and complete
), changed as (
  update {{schema}}.inbox i
     set state = c.state, due_at = (select {{schema}}.clock()) + c.hold * interval '1 millisecond', updated_at = (select {{schema}}.clock())
    from change c
   where i.consumer = c.consumer and i.event_id = c.event_id and (i.state in ('parked', 'blocked')) is true
)
delete from {{schema}}.inbox_key k
 using key
 where k.consumer = key.consumer and k.topic = key.topic and k.key_hash = key.key_hash and key.parked is null and key.blocked is null
