-- Lists the rows that were last changed in a period. The verdict is '' for an event that can be handled again, and otherwise says why
-- it stays out. reopen_handled applies the same rules.
-- $1 consumer, $2 topic, $3 the start, $4 the end, which is excluded.
-- Rows: event_id, verdict, partition, offset, the record's time, SHA-256 of the payload. Indexes: inbox_age_idx, erased_event_pkey.
with changed as materialized (
  select event_id, state, attempts, {{skipped}} as skipped, kafka_partition, kafka_offset, record_time, payload_hash
    from {{schema}}.inbox i
   where consumer = $1::text and topic = $2::text and updated_at >= $3::timestamptz and updated_at < $4::timestamptz
     and date_trunc('second', updated_at at time zone 'UTC') between date_trunc('second', $3::timestamptz at time zone 'UTC') and $4::timestamptz at time zone 'UTC'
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
