-- Names the events of a replay whose consumer has already handled a newer version of their aggregate, up to 1000.
-- Parameters: see replay_pick.sql, which comes first.
-- Rows: consumer, event_id, aggregate type and id, version, newest version done, how many such events there are.
-- Indexes: outbox_pkey, outbox_aggregate_version_key, inbox_pkey.
, replayed as materialized (
  -- Grouping walks the versions of each aggregate once, however many of them are dead.
  select p.consumer, o.aggregate_type, o.aggregate_id, min(o.aggregate_version) as lowest,
         array_agg(p.event_id) as event_ids, array_agg(o.aggregate_version) as versions
    from picked p
    join {{schema}}.outbox o on o.event_id = p.event_id
   where p.refusal is null and o.aggregate_version is not null
   group by p.consumer, o.aggregate_type, o.aggregate_id
), overtaken as materialized (
  select r.*, newest.aggregate_version as done
    from replayed r
   cross join lateral (
         select o.aggregate_version from {{schema}}.outbox o
          where o.aggregate_type = r.aggregate_type and o.aggregate_id = r.aggregate_id and o.aggregate_version > r.lowest
            and (select {{took_effect}} from {{schema}}.inbox i where i.consumer = r.consumer and i.event_id = o.event_id)
          order by o.aggregate_version desc limit 1) newest
)
select r.consumer, e.event_id, r.aggregate_type, r.aggregate_id, e.version, r.done, count(*) over ()
  from overtaken r
 cross join lateral unnest(r.event_ids, r.versions) e(event_id, version)
 where e.version < r.done
 order by r.consumer, r.aggregate_type, r.aggregate_id, e.version, e.event_id
 limit 1000
