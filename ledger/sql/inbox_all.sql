-- A page of the inbox in the order of its key; inbox.sql follows.
-- $3 consumer and $4 event_id after which the page starts, $5 rows. Index: inbox_pkey.
with page as materialized (
  select i.consumer, i.event_id, i.topic, i.kafka_partition, i.kafka_offset, i.state, i.xid
    from {{schema}}.inbox i
   where (i.consumer, i.event_id) > ($3::text, $4::text)
   order by i.consumer, i.event_id
   limit $5::integer
), place as (
  select consumer, event_id from page order by consumer desc, event_id desc limit 1
