-- Lists the newest events of the outbox. $1 position before which it begins, $2 most events.
-- One row: event_ids, the position at which to continue or 0. Index: outbox_shard_position_key.
select array_agg(event_id order by position desc), case when count(*) = $2::integer then min(position) else 0 end
  from (select o.* from {{schema}}.outbox_shard s
         cross join lateral (
               select position, event_id from {{schema}}.outbox o
                where o.shard = s.shard and o.position < $1::bigint order by position desc limit $2) o
         order by position desc limit $2) newest
