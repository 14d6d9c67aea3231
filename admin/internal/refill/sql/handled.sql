-- Says whether events have taken effect.
-- $1 consumer, $2 event_ids. Rows: one for each event, in their order. Index: inbox_pkey.
select (select {{took_effect}} from {{schema}}.inbox i where i.consumer = (select $1::text) and i.event_id = e.id) is true
  from unnest($2::text[]) with ordinality e(id, n)
 order by e.n
