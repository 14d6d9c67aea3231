-- Does what lockKeySQL does for several keys, in the order of their hashes.
-- $1 consumer, $2 topic, $3 SHA-256 of the record keys. Rows: the hashes that have a row. Index: inbox_key_pkey.
select k.key_hash
  from (select unnest($3::bytea[]) as key_hash order by 1) wanted
 cross join lateral (
       select key_hash from {{schema}}.inbox_key where consumer = $1::text and topic = $2::text and key_hash = wanted.key_hash offset 0 for update) k
