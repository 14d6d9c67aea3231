-- Creates or locks the row of a key. No event of the key is parked or released until the transaction ends.
-- $1 consumer, $2 topic, $3 hash of the key. No rows. Index: inbox_key_pkey.
insert into {{schema}}.inbox_key (consumer, topic, key_hash)
values ($1::text, $2::text, $3::bytea)
    on conflict (consumer, topic, key_hash) do update set since = excluded.since where false
