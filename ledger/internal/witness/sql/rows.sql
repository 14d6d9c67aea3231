-- Looks up events in a peer's inbox.
-- $1 consumer, $2 event_ids.
-- One row: JSON {identity, states}, with '' for an event that has no row. Index: inbox_pkey, one probe for each event.
select json_build_object(
         'identity', ({{identity}}),
         'states', json_agg(coalesce((select case when {{owed}} then 'owed' else i.state end
                                        from {{schema}}.inbox i where i.consumer = (select $1::text) and i.event_id = e.id), '') order by e.n))::text
  from unnest($2::text[]) with ordinality e(id, n)
