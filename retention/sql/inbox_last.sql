-- Finds when a consumer last worked on a topic, if it reads a broker without offsets. The settings or the newest reconciliation say so.
-- $1 consumer, $2 topic, $3 Config.OtherBroker.
-- One row: that time, or null. Index: inbox_age_idx.
select max(updated_at)
  from (select updated_at, kafka_offset
          from {{schema}}.inbox
         where consumer = $1::text and topic = $2::text
         order by date_trunc('second', updated_at at time zone 'UTC') desc
         limit 1) newest
 where kafka_offset is null
   and ($3::boolean or (select plan ->> 'broker' from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1) = 'other')
