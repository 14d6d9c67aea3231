-- Tries to insert an event_id, which waits for any open transaction that has written it. The caller rolls back an inserted row.
-- $1 event_id. Rows affected: 0 = that transaction committed, 1 = the event does not exist. Index: outbox_pkey.
insert into {{schema}}.outbox (event_id, topic)
values ($1, 'lookup')
    on conflict (event_id) do nothing
