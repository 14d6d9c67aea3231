-- Lists the stuck events, the oldest first. A note counts until its lease ends, or until the inbox has a result for its event.
-- $1 consumer and $2 topic ('' = any), $3 event_id or null.
-- Rows: the fields of Event. Index: inbox_pkey; inbox_stuck is read whole.
select *
  from (select distinct on (consumer, event_id)
               consumer, event_id, message_uuid, topic, kafka_partition, kafka_offset, state, since, coalesce(last_error, ''),
               set_aside_at is not null
          from {{schema}}.inbox_stuck s
         where $1::text in ('', consumer) and $2::text in ('', topic) and event_id = coalesce($3::text, event_id)
           and lease_until > (select {{schema}}.clock())
           and (select i.state <> 'parked' from {{schema}}.inbox i where i.consumer = s.consumer and i.event_id = s.event_id) is not true
         order by consumer, event_id, since desc) latest
 order by since, consumer, event_id
