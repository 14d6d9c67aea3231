-- Reads the next events of a topic. $1 topic, $2 the first number, $3 and $4 the events and bytes that are enough, $5 anchor.
-- Rows, in order: number, time of sending, operators' edits, and the event as a record, or null if it was deleted.
select r.number, r.sent_at, r.edits::text, case when o.event_id is not null then record_send(row({{event}})) end
  from {{schema}}.read_log($1::text, $2::bigint, $3::integer, $4::bigint, $5::text) with ordinality r
 cross join lateral (select (r.event).*) o
 order by r.ordinality
