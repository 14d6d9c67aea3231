-- Finds events among the newest 20,000 dead letters and 20,000 parked events, whose producer may use another database.
-- $1 aggregate as ID or TYPE/ID, $2 key, correlation_id or message UUID, or null, $3 trace id or '', $4 most rows. Rows: event_id.
-- Indexes: inbox_dead_idx, inbox_due_idx.
select event_id
  from ((select event_id, record_key, headers from {{schema}}.inbox where state = 'dead' order by updated_at desc limit 20000)
        union all
        (select event_id, record_key, headers from {{schema}}.inbox where state = 'parked' order by consumer, due_at limit 20000)) d
 where $1::text in (headers ->> 'aggregate_id', (headers ->> 'aggregate_type') || '/' || (headers ->> 'aggregate_id'))
    or record_key = convert_to($2::text, 'UTF8') or $2 in (headers ->> 'correlation_id', headers ->> 'millrace_uuid')
    or $3::text <> '' and substr(headers ->> 'traceparent', 4, 32) = $3
 limit $4::integer
