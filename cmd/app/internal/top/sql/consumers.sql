-- Lists the consumers that have inbox rows, or that retention waits for. An operator may not read the view inbox_topic.
-- No parameters. Rows: consumer. Index: inbox_pkey, one probe for each consumer.
with recursive seen as (
  select min(consumer) as consumer from {{schema}}.inbox
  union all
  select (select min(i.consumer) from {{schema}}.inbox i where i.consumer > seen.consumer) from seen where consumer is not null
)
select consumer from seen where consumer is not null
 union
select consumer from {{schema}}.retention_consumer where forgotten_at is null and witness is null
