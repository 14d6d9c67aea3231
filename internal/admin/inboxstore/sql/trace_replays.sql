-- Reads the replays that had one event of one consumer, the newest 1000, by looking it up in each.
-- $1 consumer, $2 event_id. Rows: replay_id, n, result, detail, at, when the replay began, actor, reason, oldest first.
-- Index: replay_event_replay_id_consumer_event_id_key.
select r.id::text, e.n, coalesce(e.result, 'waiting'), coalesce(e.detail, ''), e.at, r.created_at, r.actor, r.reason
  from (select * from {{schema}}.replay order by created_at desc limit 1000) r
 cross join lateral (
       select * from {{schema}}.replay_event e
        where e.replay_id = r.id and e.consumer = $1::text and e.event_id = $2::text limit 1) e
 order by r.created_at, r.id
