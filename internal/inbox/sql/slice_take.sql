-- Changes claimed events to done, as the first statement of their slice's transaction. See take.sql, and mark_batch.sql for the limits.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 event_ids, $5 their claims, $6 the later lock limit in ms.
-- One row: JSON with the ids of the taken events; JSON with their distinct key hashes in base64; whether each of these keys had its parked
-- event among them; the transaction's id; the session's role; and whether the transaction keeps its first snapshot. Index: inbox_pkey.
with limits as materialized (
  select {{limits}}
), mine as materialized (
  select i.*
    from limits, unnest($4::text[], $5::bigint[]) as c(event_id, claim)
   cross join lateral (
         select consumer, event_id, state, claim from {{schema}}.inbox where consumer = (select $3::text) and event_id = c.event_id offset 0 for update) i
   where i.state in ('parked', 'blocked') and i.claim = c.claim
), taken as (
  update {{schema}}.inbox i
     set state = 'done', due_at = null, attempts = i.attempts + 1, updated_at = {{schema}}.clock(), record_key = null,
         payload = null, headers = null, error_class = null, first_error = null, last_error = null, stack = null, fingerprint = null,
         claimed_by = null, claimed_until = null
    from mine
   where i.consumer = mine.consumer and i.event_id = mine.event_id
  returning i.event_id, i.key_hash, mine.state
)
select coalesce(json_agg(event_id), '[]')::text,
       coalesce(json_agg(distinct encode(key_hash, 'base64')) filter (where key_hash is not null), '[]')::text,
       count(distinct key_hash) = count(key_hash) filter (where state = 'parked'),
       pg_current_xact_id()::text, current_setting('role'), current_setting('transaction_isolation') in ('repeatable read', 'serializable'),
       {{handling}} || set_config('lock_timeout', least($6::bigint, {{lock_share}},
         greatest((date_part('epoch', current_setting('deadlock_timeout')::interval) * 50)::bigint, 1))::text, true)
  from taken
