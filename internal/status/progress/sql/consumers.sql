-- Lists the consumers of this database with their topics, except those that an operator has declared gone.
-- No parameters. Rows: consumer, topic, whether it is paused, whether it stores offsets.
-- Indexes: inbox_age_idx, one probe for each consumer and topic; the other tables are small and read whole.
select consumer, topic, consumer in (select consumer from {{schema}}.inbox_pause),
       (consumer, topic) in (select consumer, topic from {{schema}}.inbox_offset)
  from {{schema}}.inbox_consumer
 where not gone and (witness is null or has_rows)
 order by consumer, topic
