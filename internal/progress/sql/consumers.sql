-- Lists the consumers of this database with their topics. A forgotten consumer is left out until it handles an event again.
-- No parameters. Rows: consumer, topic, whether it is paused.
-- Indexes: inbox_age_idx, one probe for each consumer and topic; the other tables are small and read whole.
select consumer, topic, exists (select from {{schema}}.inbox_pause p where p.consumer = known.consumer)
  from (select consumer, topic from {{schema}}.inbox_topic
        union select consumer, topic from {{schema}}.inbox_offset
        union select consumer, topic from {{schema}}.retention_consumer c where to_jsonb(c) ->> 'witness' is null) known -- a peer may lack the column
  left join {{schema}}.retention_consumer f using (consumer, topic)
 where f.forgotten_at is null or f.returned
    or exists (select from {{schema}}.inbox i
                where i.consumer = f.consumer and i.topic = f.topic and i.created_at > f.forgotten_at
                  and date_trunc('second', i.updated_at at time zone 'UTC') >= date_trunc('second', f.forgotten_at at time zone 'UTC'))
 order by consumer, topic
