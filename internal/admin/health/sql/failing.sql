-- Counts the dead letters of the last minute. $1 the time. Rows: consumer, topic, events, those that were never replayed.
-- Index: inbox_dead_idx.
select consumer, topic, count(*), count(*) filter (where replays = 0) from {{schema}}.inbox
 where state = 'dead' and updated_at > $1::timestamptz - interval '1 minute'
 group by consumer, topic
