-- Creates or locks the rows of keys, in the order of their hashes. No event of these keys is parked or released until the
-- transaction ends.
-- $1 consumer, $2 topic, $3 distinct SHA-256 of the record keys. Rows: the hashes whose row is new. Index: inbox_key_pkey.
insert into {{schema}}.inbox_key (consumer, topic, key_hash)
select $1::text, $2::text, unnest($3::bytea[]) order by 3
    on conflict (consumer, topic, key_hash) do update set since = excluded.since where false
returning key_hash
