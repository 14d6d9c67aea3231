-- Follows classify.sql. Lists the events that a consumer lacks, and whose records a compacted topic may have removed.
-- One row: a JSON object by consumer, each an array of {topic, id, key, shard, position, sent_at}. Index: of each event outbox_pkey.
, lacking as (
  select r.consumer, e.sent_topic as topic, e.event_id as id, e.shard, e.position, floor(extract(epoch from e.sent_at) * 1000000)::bigint as sent_at,
         (select o.partition_key from {{schema}}.outbox o where o.event_id = e.event_id) as key
    from read r join relayed e on e.n = r.n
   where r.state = '' and coalesce(r.heard, '') in ('', 'lost') and not r.forgotten and isfinite(e.sent_at)
     and e.relay in ('compacted', 'expired') and e.sent_topic in (select topic from places where compacted)
)
select coalesce(json_object_agg(consumer, events), '{}')::text
  from (select consumer, json_agg(l order by position) as events from lacking l where key is not null group by consumer) c
