-- Changes a parked event, or a dead letter that returned on its topic, to done, as the first statement of the handler's transaction.
-- Waits for the row lock and then checks state and claim again. It must wait, because claim.sql can lock a row without claiming it.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 event_id, $5 further attempts, $6 claim,
-- $7 milliseconds that the effect may wait for a lock, $8 SHA-256 of a returned dead letter's payload, null for a parked event.
-- Rows: topic and key hash of the event, the session's role, and whether the transaction keeps its first snapshot. None if the
-- event is no longer parked, under another claim or taken.
-- Index: inbox_pkey.
with limits as materialized (
  select {{limits}}
), mine as materialized (
  select i.consumer, i.event_id
    from limits, {{schema}}.inbox i
   where i.consumer = (select $3::text) and i.event_id = $4::text
     and case when $8::bytea is null then i.state = 'parked' and i.claim = $6::bigint
              else i.state = 'dead' and i.payload_hash = $8::bytea and i.error_class is distinct from 'undecodable' end is true
     for update of i
)
update {{schema}}.inbox i
   set state = 'done', due_at = null, attempts = i.attempts + $5::integer, updated_at = {{schema}}.clock(), record_key = null,
       payload = null, headers = null, error_class = null, first_error = null, last_error = null, stack = null, fingerprint = null
  from mine
 where i.consumer = mine.consumer and i.event_id = mine.event_id
returning i.topic, i.key_hash, current_setting('role'), current_setting('transaction_isolation') in ('repeatable read', 'serializable'),
          {{handling}} || set_config('lock_timeout', least($7::bigint, {{lock_share}})::text, true)
