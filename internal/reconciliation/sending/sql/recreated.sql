-- Lists when consumers have found a topic under another id.
-- $1 topics. Rows: topic, time. No index: the table has one row for each consumer and partition, whatever the number of events.
select distinct topic, recreated_at
  from {{schema}}.inbox_offset
 where topic = any($1::text[]) and isfinite(recreated_at)
