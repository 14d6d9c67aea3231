-- Makes parked events due, with an audit row for each. It leaves the time of an event that is being attempted, because that time is
-- the end of its claim, and the time of an event that a refill holds.
-- $1 consumers, $2 event_ids, $3 actor, $4 reason. Rows: consumer, event_id and state of the parked ones.
-- Index: inbox_pkey, inbox_call_pkey.
with mine as materialized (
  select i.*
    from unnest($1::text[], $2::text[]) u(consumer, event_id)
   cross join lateral (
         select consumer, event_id, state, topic, due_at from {{schema}}.inbox
          where consumer = u.consumer and event_id = u.event_id and (state = 'parked') is true offset 0) i
), idle as materialized (
  select i.*
    from mine m
   cross join lateral (
         select consumer, event_id from {{schema}}.inbox
          where consumer = m.consumer and event_id = m.event_id and (state = 'parked' and due_at > {{schema}}.clock()) is true
            and (sequence < 0 and attempts = 0 and claim = 0) is not true
            for update skip locked) i
   where (select c.lease_until > {{schema}}.clock() from {{schema}}.inbox_call c where c.consumer = m.consumer and c.event_id = m.event_id) is not true
), retried as (
  update {{schema}}.inbox i set due_at = {{schema}}.clock()
    from idle
   where i.consumer = idle.consumer and i.event_id = idle.event_id
), audited as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $3::text, 'inbox.retry', consumer || '/' || event_id, $4::text,
         jsonb_build_object('consumer', consumer, 'event_id', event_id, 'topic', topic, 'due_at', due_at)
    from mine
)
select consumer, event_id, state from mine
