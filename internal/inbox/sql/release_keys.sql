-- Does what release.sql does for several keys, after lock_keys.sql.
-- $1 consumer, $2 topic, $3 SHA-256 of the record keys, $4 whether it is certain that none of them has a parked event. That saves
-- reading all events of a long key. No rows. Index: inbox_key_idx, inbox_key_pkey.
with next as materialized (
  select $1::text as consumer, $2::text as topic, k.key_hash, n.event_id
    from unnest($3::bytea[]) as k(key_hash)
    left join lateral (
         select i.event_id from {{schema}}.inbox i
          where i.consumer = $1::text and i.topic = $2::text and i.key_hash = k.key_hash and i.state = 'blocked'
          order by i.sequence limit 1
            for update) n on true
   where $4::boolean or ( -- due_at marks the parked event. Its state would admit inbox_due_idx, which has no key.
         select true from {{schema}}.inbox i
          where i.consumer = $1::text and i.topic = $2::text and i.key_hash = k.key_hash and i.state in ('parked', 'blocked') and i.due_at is not null
          order by i.sequence limit 1) is null
), released as (
  update {{schema}}.inbox i
     set state = 'parked', due_at = {{schema}}.clock(), updated_at = {{schema}}.clock()
    from next
   where i.consumer = next.consumer and i.event_id = next.event_id
)
delete from {{schema}}.inbox_key k
 using next
 where k.consumer = next.consumer and k.topic = next.topic and k.key_hash = next.key_hash and next.event_id is null
