-- Changes a parked event, or a dead letter that returned on its topic, to done, as the first statement of the handler's transaction.
-- Waits for the row lock and then checks state and claim again. It must wait, because claim.sql can lock a row without claiming it.
-- It also releases a parked event's follower, and can claim it. The key then keeps a parked event and its row, so this needs no lock on
-- the key. If the follower is locked, or none is visible, release.sql decides after the handler.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 event_id, $5 further attempts, $6 claim,
-- $7 milliseconds that the effect may wait for a lock, $8 SHA-256 of a returned dead letter's payload, null for a parked event,
-- $9 milliseconds of the follower's claim, 0 = none, $10 the start of the key's run, null for its first event. A later event looks only
-- behind its own place, and leaves a younger follower to release.sql: a replay may have put an event in front of that follower.
-- Rows: topic and key hash of the event, the session's role, whether the transaction keeps its first snapshot, a column for the settings,
-- whether a follower was released, and a claimed follower as in claim.sql, else with an empty event_id. None if the event is
-- no longer parked, under another claim or taken.
-- Indexes: inbox_pkey, inbox_key_idx, inbox_pause_pkey.
with limits as materialized (
  select {{limits}}
), mine as materialized (
  select i.consumer, i.event_id, i.claimed_by
    from limits, {{schema}}.inbox i
   where i.consumer = (select $3::text) and i.event_id = $4::text
     and case when $8::bytea is null then i.state = 'parked' and i.claim = $6::bigint
              else i.state = 'dead' and i.payload_hash = $8::bytea and i.error_class is distinct from 'undecodable' end is true
     for update of i
), taken as (
  update {{schema}}.inbox i
     set state = 'done', due_at = null, attempts = i.attempts + $5::integer, updated_at = {{schema}}.clock(), record_key = null,
         payload = null, headers = null, error_class = null, first_error = null, last_error = null, stack = null, fingerprint = null,
         claimed_by = null, claimed_until = null
    from mine
   where i.consumer = mine.consumer and i.event_id = mine.event_id
  returning i.topic, i.key_hash, i.sequence
), follower as materialized (
  select consumer, event_id, {{schema}}.clock() + $9::bigint * interval '1 millisecond' as until,
         $9::bigint > 0 and unrouted_type is null and not exists (select from {{schema}}.inbox_pause where consumer = $3::text) as claimed
    from {{schema}}.inbox
   where consumer = (select $3::text) and (state = 'blocked' and updated_at < coalesce($10::timestamptz, 'infinity')) is true
     and event_id = (select {{schema}}.first_blocked($3::text, topic, key_hash, case when $10::timestamptz is null then -9223372036854775807 else sequence end)
                       from taken where $8::bytea is null)
     for update skip locked
), released as (
  update {{schema}}.inbox i
     set state = 'parked', claim = i.claim + f.claimed::integer, updated_at = {{schema}}.clock(),
         due_at = case when f.claimed then f.until else {{schema}}.clock() end,
         claimed_until = case when f.claimed then f.until end, claimed_by = (select claimed_by from mine)
    from follower f
   where i.consumer = f.consumer and i.event_id = f.event_id
  returning f.claimed, i.event_id, i.claim, i.rounds, i.deaths, i.attempts, i.kafka_partition, i.kafka_offset, i.record_time,
            i.record_key, i.payload, i.headers, i.error_class, {{attempted}} as attempted
)
select t.topic, t.key_hash, current_setting('role'), current_setting('transaction_isolation') in ('repeatable read', 'serializable'),
       {{handling}} || set_config('lock_timeout', least($7::bigint, {{lock_share}})::text, true), exists (select from released),
       coalesce(r.event_id, ''), coalesce(r.claim, 0), coalesce(r.rounds, 0), coalesce(r.deaths, 0), coalesce(r.attempts, 0),
       r.kafka_partition, r.kafka_offset, r.record_time, r.record_key, r.record_key is null, r.payload, r.payload is null, r.headers::text,
       r.error_class is not distinct from 'undecodable', r.attempted is true
  from taken t
  left join released r on r.claimed
