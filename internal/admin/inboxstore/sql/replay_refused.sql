-- Names what a replay would refuse, up to 1000 events. Parameters and index: see replay_pick.sql, which comes first.
-- Rows: consumer, event_id, refusal.
select consumer, event_id, refusal
  from picked
 where refusal is not null
 order by place, kafka_offset, consumer, event_id
 limit 1000
