-- Finds keys that have a key row or blocked events, but no parked event. Manual changes cause that state, and so can a
-- crash before soleTx.releaseAfterwards.
-- $1 consumer, $2 topic, $3 most rows. Index: inbox_key_pkey, inbox_key_idx.
select key_hash
  from (select key_hash from {{schema}}.inbox_key where consumer = $1::text and topic = $2::text
        union
        select key_hash from {{schema}}.inbox where consumer = $1::text and topic = $2::text and state = 'blocked') moved
 where not exists (select from {{schema}}.inbox i
                    where i.consumer = $1::text and i.topic = $2::text and i.key_hash = moved.key_hash and i.state = 'parked')
 limit $3::integer
