-- Appends one row to the log, and tells other processes the topic's end.
-- $1 topic, $2 event ids, $3 bytes, $4 the latest created_at, $5 whether an event is edited, $6 anchor, $7 channel. One row: the end.
select reached
  from {{schema}}.append_log($1::text, $2::text::text[], $3::bigint, $4::timestamptz, $5::boolean, $6::text) reached,
       pg_notify($7::text, concat($1::text, ' ', reached))
