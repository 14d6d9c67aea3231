-- Follows pace.sql. Returns the rates and the delays. Parked events have ages of their own and do not count. Once a pass has
-- finished, neither do the 100 oldest events of each shard: a few kept events say nothing about the pace.
-- One row: events written, proven and deleted a second; for how many seconds an event has been waiting for a run; the age of the
-- oldest event in seconds. Index: outbox_parked_pkey.
, oldest as (
  select min(o.created_at) as created_at
    from shards s
   cross join lateral (
         select o.created_at from {{schema}}.outbox o
          where o.shard = s.shard and not exists (select from {{schema}}.outbox_parked p where p.shard = o.shard and p.position = o.position offset 0)
          order by o.position
         offset (select count(succeeded_at) * 100 from {{schema}}.retention_control)
          limit 1) o
)
select greatest((now.written - base.written) / period.seconds, 0), greatest((now.proven - base.proven) / period.seconds, 0),
       greatest((select sum(deleted) from {{schema}}.retention_pace where minute >= base.minute)::float8 / period.seconds, 0),
       greatest((select date_part('epoch', now.at) - date_part('epoch', greatest(created_at, (select watermark from proof))) from unproven), 0),
       greatest(date_part('epoch', now.at) - date_part('epoch', oldest.created_at), 0)
  from now
 cross join oldest
  left join base on true
 cross join lateral (select greatest(date_part('epoch', now.at - base.at), 1) as seconds) period
