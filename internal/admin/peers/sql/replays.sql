-- Reads the replays that had an event, among the newest 1000. Only an event that has died can be in one. $1 event_ids.
-- Rows: event_id, consumer, replay_id, result, detail, at, when the replay began, actor, reason, oldest first.
-- Indexes: inbox_pkey, replay_event_replay_id_consumer_event_id_key.
with died as materialized (
  select i.* from (select distinct consumer from {{schema}}.inbox_topic) k, unnest($1::text[]) e(id)
   cross join lateral (
         select consumer, event_id from {{schema}}.inbox where consumer = k.consumer and event_id = e.id and deaths + replays > 0 limit 1) i
)
select e.event_id, e.consumer, r.id::text, coalesce(e.result, 'waiting'), coalesce(e.detail, ''), e.at, r.created_at, r.actor, r.reason
  from died d, (select id, created_at, actor, reason from {{schema}}.replay order by created_at desc limit 1000) r
 cross join lateral (
       select * from {{schema}}.replay_event e where e.replay_id = r.id and e.consumer = d.consumer and e.event_id = d.event_id limit 1) e
 order by r.created_at, r.id
