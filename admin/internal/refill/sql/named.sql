-- Finds the named events that period.sql does not list.
-- $1 to $5: as there. One row: the ids without a row of the topic, and those outside the period. Index: inbox_pkey.
select (array_agg(e.id) filter (where i.topic is distinct from $2::text))::text,
       (array_agg(e.id) filter (where i.topic = $2::text and (i.updated_at < $3::timestamptz or i.updated_at >= $4::timestamptz)))::text
  from unnest($5::text[]) e(id)
  left join lateral (select topic, updated_at from {{schema}}.inbox where consumer = (select $1::text) and event_id = e.id offset 0) i on true
