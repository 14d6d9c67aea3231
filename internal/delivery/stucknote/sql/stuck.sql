-- Replaces a subscription's notes of stuck events, and deletes all expired notes. The note of an erased event gets no error.
-- $1 consumer, $2 subscription, $3 topic, $4 the notes as JSON, $5 their lease in milliseconds.
-- Rows: event_id of each note that an operator has set aside. Index: inbox_stuck_pkey; the deletion reads the small table whole.
with note as materialized (
  select * from jsonb_to_recordset($4::text::jsonb) n(event_id text, sent_id text, message_uuid text, kafka_partition integer,
         kafka_offset bigint, payload_hash text, aggregate_hash text, state text, age_ms bigint, last_error text)
), erased as materialized (
  select array(select {{schema}}.erased(array(select event_id from note union select sent_id from note))) as ids
), ended as (
  delete from {{schema}}.inbox_stuck
   where (consumer, event_id, subscription) in (
         select consumer, event_id, subscription from {{schema}}.inbox_stuck
          where case when subscription = $2::uuid then event_id not in (select event_id from note)
                     else lease_until < (select {{schema}}.clock()) end
            for update skip locked)
), noted as (
  insert into {{schema}}.inbox_stuck (consumer, event_id, subscription, sent_id, message_uuid, topic, kafka_partition, kafka_offset,
                                      payload_hash, aggregate_hash, state, since, last_error, lease_until)
  select $1::text, event_id, $2::uuid, sent_id, message_uuid, $3::text, kafka_partition, kafka_offset,
         decode(payload_hash, 'base64'), decode(aggregate_hash, 'base64'), state, {{schema}}.clock() - age_ms * interval '1 ms',
         case when not array[event_id, sent_id] && erased.ids then last_error end, {{schema}}.clock() + $5::bigint * interval '1 ms'
    from note, erased
      on conflict (consumer, event_id, subscription)
      do update set state = excluded.state, last_error = excluded.last_error, lease_until = excluded.lease_until
  returning event_id, set_aside_at
)
select event_id from noted where set_aside_at is not null
