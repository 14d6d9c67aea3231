-- Freezes the events of a replay in the order of their first failure, which keeps the events of each key in order.
-- Parameters $1 to $17 and index: see replay_pick.sql, which comes first. $18 replay_id.
-- One row: events, those that are not refused, and the digest of those.
, frozen as (
  insert into {{schema}}.replay_event (replay_id, n, consumer, event_id, deaths, result, detail, at)
  select $18::uuid, row_number() over (order by place, kafka_offset, consumer, event_id), consumer, event_id, deaths,
         case when refusal is not null then 'skipped' end, refusal, case when refusal is not null then {{schema}}.clock() end
    from picked
  returning result
)
select count(*), count(*) filter (where result is null), (select coalesce(sum(digest), 0)::text from picked where refusal is null) from frozen
