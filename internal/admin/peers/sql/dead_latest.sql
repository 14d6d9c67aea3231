-- Lists the latest dead letters without their content. $1 most rows.
-- Rows: consumer, event_id, attempts, last error, time of the failure. Index: inbox_dead_idx.
select consumer, event_id, attempts, coalesce(last_error, ''), updated_at
  from {{schema}}.inbox where state = 'dead' order by updated_at desc limit $1::integer
