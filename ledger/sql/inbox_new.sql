-- A page of the inbox rows that a proof has not seen, in whole seconds; inbox.sql follows.
-- It finds them by their time, because the inbox has no index by transaction id.
-- $3 consumer and $4 topic at or after which the page starts, $5 its first second or null, $6 rows, $7 the proof's snapshot and $8 horizon.
-- Index: inbox_age_idx.
with pair as materialized (
  select p.consumer, p.topic,
         coalesce(case when (p.consumer, p.topic) = ($3::text, $4::text) then $5::timestamp end, date_trunc('second', $8::timestamptz at time zone 'UTC')) as first
    from (select consumer, topic from {{schema}}.inbox
           where (consumer, topic) >= ($3::text, $4::text) order by consumer, topic limit 1) p
), bound as materialized (
  select p.*, (select date_trunc('second', i.updated_at at time zone 'UTC') + interval '1 second' from {{schema}}.inbox i
                where i.consumer = p.consumer and i.topic = p.topic and date_trunc('second', i.updated_at at time zone 'UTC') >= p.first
                order by date_trunc('second', i.updated_at at time zone 'UTC') offset $6::integer limit 1) as next
    from pair p
   where p.topic = any($2::text[])
), page as materialized (
  select i.*
    from bound b
   cross join lateral (
         select i.consumer, i.event_id, i.topic, i.kafka_partition, i.kafka_offset, i.state, i.xid
           from {{schema}}.inbox i
          where i.consumer = b.consumer and i.topic = b.topic
            and date_trunc('second', i.updated_at at time zone 'UTC') between b.first and coalesce(b.next - interval '1 second', 'infinity')
            and not pg_visible_in_snapshot(i.xid, (select $7::text::pg_snapshot)) offset 0) i
), place as (
  select consumer, topic, next::text as second from bound where isfinite(next)
   union all
  (select i.consumer, i.topic, null from pair p
    cross join lateral (
          select i.consumer, i.topic from {{schema}}.inbox i
           where (i.consumer, i.topic) > (p.consumer, p.topic) order by i.consumer, i.topic limit 1) i
    where not exists (select from bound where isfinite(next)))
