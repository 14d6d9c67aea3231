-- Lists the keys that a refill may have begun: those with waiting events, and those whose refilled event was handled after its hold ended.
-- $1 when the refill was created, $2 consumer, $3 topic. Rows: SHA-256 of the record key. Indexes: inbox_key_pkey, inbox_age_idx.
select key_hash from {{schema}}.inbox_key where consumer = $2::text and topic = $3::text
 union
select key_hash from {{schema}}.inbox
 where consumer = $2::text and topic = $3::text and sequence < 0 and key_hash is not null
   and date_trunc('second', updated_at at time zone 'UTC') >= date_trunc('second', $1::timestamptz at time zone 'UTC')
