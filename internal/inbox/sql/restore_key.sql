-- Creates the missing row of a key, as the first statement of the transaction that releases the key.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 topic, $5 SHA-256 of the record key.
-- Index: inbox_key_pkey.
with limits as materialized (
  select {{limits}}
)
insert into {{schema}}.inbox_key (consumer, topic, key_hash)
select $3::text, $4::text, $5::bytea from limits
    on conflict do nothing
