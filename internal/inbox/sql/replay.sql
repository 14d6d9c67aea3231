-- Makes a dead letter parked and due, with an audit row. If its key has waiting events, the event is blocked instead, in the
-- order of failures.
-- $1 consumer, $2 event_id, $3 actor, $4 reason, $5 replay_id ('' = no job).
-- One row: whether the event is dead, and whether it was replayed. (true, false) means that the key's row changed concurrently:
-- run again. Index: inbox_pkey, inbox_key_pkey.
with dead as materialized (
  select consumer, event_id, topic, sha256(record_key) as key_hash
    from {{schema}}.inbox
   where consumer = (select $1::text) and event_id = $2::text and (state = 'dead') is true
     for update
), fresh as (
  insert into {{schema}}.inbox_key (consumer, topic, key_hash)
  select consumer, topic, key_hash from dead where key_hash is not null
      on conflict do nothing
  returning 1
), held as materialized (
  select 1
    from dead join {{schema}}.inbox_key k on (k.consumer, k.topic, k.key_hash) = (dead.consumer, dead.topic, dead.key_hash)
   where not exists (select from fresh)
     for share of k
), place as materialized (
  select 'parked' as state, {{schema}}.clock() as due_at
    from dead
   where key_hash is null or exists (select from fresh)
  union all
  select 'blocked', null from held
), replayed as (
  update {{schema}}.inbox i
     set state = place.state, due_at = place.due_at, replays = i.replays + 1, rounds = 0, key_hash = dead.key_hash,
         sequence = coalesce(i.sequence, nextval('{{schema}}.inbox_sequence')), updated_at = {{schema}}.clock()
    from dead, place
   where i.consumer = dead.consumer and i.event_id = dead.event_id
  returning i.consumer, i.event_id, i.topic, i.deaths, i.replays
), audited as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $3::text, 'inbox.replay', consumer || '/' || event_id, $4::text,
         jsonb_build_object('consumer', consumer, 'event_id', event_id, 'topic', topic, 'deaths', deaths, 'replays', replays,
                            'replay_id', nullif($5::text, ''))
    from replayed
  returning 1
)
select exists (select from dead), exists (select from audited)
