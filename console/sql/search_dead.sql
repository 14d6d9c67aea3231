-- Finds events among the newest 20,000 dead letters, whose producer may use another database.
-- $1 aggregate as ID or TYPE/ID, $2 key or correlation_id, or null, $3 trace id or '', $4 most rows. Rows: event_id. Index: inbox_dead_idx.
select event_id
  from (select event_id, record_key, headers from {{schema}}.inbox where state = 'dead' order by updated_at desc limit 20000) d
 where $1::text in (headers ->> 'aggregate_id', (headers ->> 'aggregate_type') || '/' || (headers ->> 'aggregate_id'))
    or record_key = convert_to($2::text, 'UTF8') or headers ->> 'correlation_id' = $2
    or $3::text <> '' and substr(headers ->> 'traceparent', 4, 32) = $3
 limit $4::integer
