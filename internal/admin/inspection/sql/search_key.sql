-- Finds events by key among 10,000 events of the key's shard. The hash is that of the column outbox.shard.
-- $1 key, $2 position before which it looks, $3 most events. One row: event_ids, the position at which to continue or 0.
-- Index: outbox_shard_position_key.
with looked as materialized (
  select position, case when partition_key = $1::text then event_id end as event_id from {{schema}}.outbox
   where shard = (select mod(hashtextextended($1::text collate "C", 0) & 9223372036854775807, nullif(count(*), 0))::smallint from {{schema}}.outbox_shard)
     and position < $2::bigint
   order by position desc limit 10000
)
select array_agg(event_id),
       case when count(*) = $3::integer then min(position)
            else (select case when count(*) = 10000 then min(position) else 0 end from looked) end
  from (select * from looked where event_id is not null order by position desc limit $3) found
