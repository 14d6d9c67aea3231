-- Reads the replays that had one of some consumers' events, among the newest 1000, by looking each up. $1 consumers, $2 event_ids.
-- Rows: event_id, consumer, replay_id, result, detail, at, when the replay began, actor, reason, oldest first.
-- Index: replay_event_replay_id_consumer_event_id_key.
select e.event_id, e.consumer, r.id::text, coalesce(e.result, 'waiting'), coalesce(e.detail, ''), e.at, r.created_at, r.actor, r.reason
  from unnest($1::text[], $2::text[]) d(consumer, event_id),
       (select id, created_at, actor, reason from {{schema}}.replay order by created_at desc limit 1000) r
 cross join lateral (
       select * from {{schema}}.replay_event e where e.replay_id = r.id and e.consumer = d.consumer and e.event_id = d.event_id limit 1) e
 order by r.created_at, r.id, e.consumer
