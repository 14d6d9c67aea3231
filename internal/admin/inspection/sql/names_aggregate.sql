-- Lists the aggregates of any type that have an id. $1 aggregate id. Rows: TYPE/ID.
-- Index: outbox_aggregate_version_key, two probes for each type.
with recursive seen as (
  select min(aggregate_type) as name from {{schema}}.outbox
  union all
  select (select min(aggregate_type) from {{schema}}.outbox where aggregate_type > seen.name) from seen where name is not null
)
select name || '/' || $1::text
  from seen, lateral (select from {{schema}}.outbox where aggregate_type = seen.name and aggregate_id = $1::text limit 1) found
 order by 1
