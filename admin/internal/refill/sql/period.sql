-- Lists the rows that were last changed in a period. The verdict is '' for an event that can be handled again, and otherwise says why
-- it stays out. reopen_handled applies the same rules.
-- $1 consumer, $2 topic, $3 the start, $4 the end, which is excluded, $5 distinct event_ids, null = all.
-- Rows: event_id, verdict, partition, offset, the record's time, SHA-256 of the payload. Indexes: inbox_age_idx, inbox_pkey, erased_event_pkey.
with changed as materialized (
  select event_id, state, attempts, {{skipped}} as skipped, kafka_partition, kafka_offset, record_time, payload_hash
    from {{schema}}.inbox i
   where $5::text[] is null and consumer = $1::text and topic = $2::text and updated_at >= $3::timestamptz and updated_at < $4::timestamptz
     and date_trunc('second', updated_at at time zone 'UTC') between date_trunc('second', $3::timestamptz at time zone 'UTC') and $4::timestamptz at time zone 'UTC'
  union all
  select i.event_id, state, attempts, skipped, kafka_partition, kafka_offset, record_time, payload_hash
    from unnest($5::text[]) e(id)
   cross join lateral (
         select event_id, state, attempts, {{skipped}} as skipped, kafka_partition, kafka_offset, record_time, payload_hash, topic, updated_at
           from {{schema}}.inbox i where consumer = (select $1::text) and event_id = e.id offset 0) i
   where topic = $2::text and updated_at >= $3::timestamptz and updated_at < $4::timestamptz
)
select c.event_id,
       case when e.id is not null then 'erased'
            when state in ('parked', 'blocked') then 'waiting'
            when state = 'dead' then 'dead'
            when state <> 'done' then 'discarded'
            when skipped then 'skipped'
            when attempts = 0 then 'adopted'
            else '' end as verdict,
       kafka_partition, kafka_offset, record_time, payload_hash
  from changed c
  left join {{schema}}.erased(array(select event_id from changed)) e(id) on e.id = c.event_id
