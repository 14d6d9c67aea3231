-- Looks up events in the inbox.
-- $1 consumer, $2 event_ids. One row: a JSON array of their states, with '' for no row and for an owed skip. Index: inbox_pkey.
select json_agg(coalesce((select i.state from {{schema}}.inbox i
                           where i.consumer = (select $1::text) and i.event_id = e.id and not {{owed}}), '') order by e.n)::text
  from unnest($2::text[]) with ordinality e(id, n)
