-- Makes the next blocked event of a key parked and due, unless the key has a parked event. Deletes the key's row if no event
-- waits. Runs after lockKeySQL, because only a separate statement sees the transactions that the lock waited for.
-- $1 consumer, $2 topic, $3 SHA-256 of the record key, $4 whether it is certain that the key has no parked event. That saves reading
-- all its events. Rows: 1, whether an event was released and whether the key's row was deleted. Index: inbox_key_idx, inbox_key_pkey.
with head as materialized ( -- due_at marks the parked event: see release_keys.sql
  select not $4::boolean and (
           select true from {{schema}}.inbox
            where consumer = $1::text and topic = $2::text and key_hash = $3::bytea and state in ('parked', 'blocked') and due_at is not null
            order by sequence limit 1) is not null as parked
), next as materialized (
  select i.consumer, i.event_id
    from {{schema}}.inbox i
   where i.consumer = $1::text and i.topic = $2::text and i.key_hash = $3::bytea and i.state = 'blocked'
     and not (select parked from head)
   order by i.sequence
   limit 1
     for update
), released as (
  update {{schema}}.inbox i
     set state = 'parked', due_at = {{schema}}.clock(), updated_at = {{schema}}.clock()
    from next
   where i.consumer = next.consumer and i.event_id = next.event_id
  returning 1
), deleted as (
  delete from {{schema}}.inbox_key
   where consumer = $1::text and topic = $2::text and key_hash = $3::bytea
     and not (select parked from head) and not exists (select from released)
  returning 1
)
select exists (select from released), exists (select from deleted)
