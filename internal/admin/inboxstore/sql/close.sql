-- Gives dead, parked or blocked events a final state, with an audit row for each. Waits for a running handler.
-- $1 consumers, $2 event_ids, $3 new state, $4 the event_id that takes the place of the event ('' = none), $5 actor, $6 action,
-- $7 reason, $8 more for the audit as JSON, $9 only blocked events.
-- Rows: consumer, event_id, state before, topic, hash of the record key. Index: inbox_pkey.
with mine as materialized (
  select i.consumer, i.event_id, i.state, i.topic, i.key_hash
    from unnest($1::text[], $2::text[]) u(consumer, event_id)
    join {{schema}}.inbox i on i.consumer = u.consumer and i.event_id = u.event_id
   where i.state in ('dead', 'parked', 'blocked') and (i.state = 'blocked' or not $9::boolean)
   order by i.consumer, i.event_id
     for update of i
), closed as (
  update {{schema}}.inbox i
     set state = $3::text, due_at = null, corrected_by = nullif($4::text, ''), updated_at = {{schema}}.clock()
    from mine
   where i.consumer = mine.consumer and i.event_id = mine.event_id
), audited as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $5::text, $6::text, consumer || '/' || event_id, $7::text,
         jsonb_build_object('consumer', consumer, 'event_id', event_id, 'topic', topic, 'state', state) || $8::jsonb
    from mine
)
select consumer, event_id, state, topic, key_hash from mine
