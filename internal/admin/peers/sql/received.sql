-- Reads the inbox rows of events without their content. $1 event_ids.
-- Rows: one for each event and consumer, by consumer. Indexes: inbox_age_idx, inbox_pkey.
select i.*
  from (select distinct consumer from {{schema}}.inbox_topic) k, unnest($1::text[]) e(id)
 cross join lateral (
       select event_id, consumer, state, topic, kafka_partition, kafka_offset, attempts, deaths, replays, coalesce(error_class, ''),
              coalesce(last_error, ''), coalesce(owner, ''), coalesce(corrected_by, ''), coalesce(replay_id::text, ''), created_at, updated_at,
              coalesce(skip, ''), coalesce(unrouted_type, ''), handled_before
         from {{schema}}.inbox where consumer = k.consumer and event_id = e.id limit 1) i
 order by i.consumer
