-- Counts skipped events by consumer, topic and type. It steps from one type to the next, and counts only those that are wanted.
-- $1 consumer, $2 topic, $3 type, each '' for all. $4 only types with a route, $5 most events to count of a type or 0, $6 most rows.
-- Rows: consumer, topic, type, whether it has a route, events. Indexes: inbox_skipped_idx, inbox_process_pkey.
with recursive kind as (
  (select consumer, topic, unrouted_type from {{schema}}.inbox
    where skip = 'open' and (consumer, topic) >= ($1::text, $2::text) order by 1, 2, 3 limit 1)
  union all
  select n.* from kind k
   cross join lateral (
         select i.consumer, i.topic, i.unrouted_type from {{schema}}.inbox i
          where i.skip = 'open' and (i.consumer, i.topic, i.unrouted_type) > (k.consumer, k.topic, k.unrouted_type) order by 1, 2, 3 limit 1) n
   where $1::text in ('', k.consumer)
), wanted as materialized (
  select *
    from (select consumer, topic, unrouted_type, {{owed}} as routed
            from (select *, 'open' as skip from kind) i
           where $1::text in ('', consumer) and $2::text in ('', topic) and $3::text in ('', unrouted_type)) k
   where routed or not $4::boolean
   order by routed desc
   limit $6::integer
)
select w.*, (select count(*) from (select from {{schema}}.inbox i
                                    where i.skip = 'open' and i.consumer = w.consumer and i.topic = w.topic and i.unrouted_type = w.unrouted_type
                                    limit nullif($5::bigint, 0)) some_rows)
  from wanted w
 order by routed desc, 1, 2, 3
