-- Follows outbox_verdict.sql and topic_page.sql. Counts what keeps a topic from being retired.
-- One row: the page's events, its last shard and position, and the topic's events, unsent ones and unconsumed ones.
, final as (
  select shard, position from page order by shard desc, position desc limit 1
)
select (select count(*) from page), coalesce((select shard from final), 0), coalesce((select position from final), 0), count(*),
       count(*) filter (where e.first is null and (e.shard, e.position) not in (select shard, position from parked where state = 'discarded')),
       count(*) filter (where e.tid in (select tid from awaited where unfinished or owed union all table awaited_outside union all table poisoned
                                         union all table unread))
  from sent e
 where e.tid is not null and e.sent_to = $7::text
