-- Tries to insert event_ids, to learn which of them are free without reading the outbox. The caller rolls back to a savepoint.
-- $1 event_id text[]. Rows: the ids that no stored event has. Index: outbox_pkey.
insert into {{schema}}.outbox (event_id, topic)
select unnest($1::text[]), 'lookup'
    on conflict (event_id) do nothing
returning event_id
