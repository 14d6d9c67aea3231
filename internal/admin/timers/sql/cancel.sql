-- Removes timers, with an audit row for each. It waits for a timer that is being fired, and then leaves it out.
-- $1 ids, $2 actor, $3 reason. Rows: the id of each removed timer. Index: outbox_timer_id_key.
with cancelled as (
  delete from {{schema}}.outbox_timer where id = any($1::bigint[]) returning id, topic, event_type, key, due_at, event_id
), audited as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $2::text, 'timer.cancel', 'timer ' || id, $3::text,
         jsonb_build_object('topic', topic, 'event_type', event_type, 'key', key, 'due_at', due_at, 'event_id', event_id)
    from cancelled
)
select id from cancelled
