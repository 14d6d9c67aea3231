-- Appends one row to the log, and tells other processes the topic's end.
-- $1 topic, $2 event ids, $3 bytes, $4 the latest created_at, $5 whether an event is edited, $6 anchor, $7 channel,
-- $8 'true' to have the events confirmed.
-- One row: the end, the row's time, and an empty column. The time is null unless append_log has confirmed that no event was erased or deleted.
select reached, nullif(current_setting('millrace.appended_at', true), '')::timestamptz, pg_notify($7::text, concat($1::text, ' ', reached))
  from (select {{schema}}.append_log($1::text, $2::text::text[], $3::bigint, $4::timestamptz, $5::boolean, $6::text) as reached
          from set_config('millrace.confirm_append', $8::text, true) offset 0) appended
