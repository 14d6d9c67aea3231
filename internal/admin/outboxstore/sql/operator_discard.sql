-- Asks the shards' owners to discard events that have no parked row. $1 event_ids. Rows affected: one for each new request.
-- Index: outbox_pkey.
insert into {{schema}}.outbox_discard (shard, position, event_id, topic)
select shard, position, event_id, topic from {{schema}}.outbox where event_id = any($1::text[]) order by shard, position
    on conflict do nothing
