-- Lists the names that a target can have. No parameters. One row: a JSON object {consumers, types}.
-- Indexes: inbox_age_idx; outbox_aggregate_version_key, one probe for each type.
with recursive seen(name) as (
  (select aggregate_type from {{schema}}.outbox where aggregate_type is not null order by aggregate_type limit 1)
  union all
  select (select aggregate_type from {{schema}}.outbox where aggregate_type > seen.name order by aggregate_type limit 1)
    from seen where name is not null
)
select json_build_object(
         'consumers', array(select distinct consumer from {{schema}}.inbox_consumer where has_rows or awaited and witness is null),
         'types', array(select name from seen where name is not null))::text
