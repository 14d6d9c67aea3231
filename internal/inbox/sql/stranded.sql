-- Finds keys that have a key row or blocked events, but no parked event. Manual changes cause that state, and so can a
-- crash before storedRow.releaseAfter.
-- An anti join would compare each key with each parked event, if the planner expects few of them.
-- $1 consumer, $2 topic, $3 most rows. Index: inbox_key_pkey, inbox_key_idx.
select key_hash from {{schema}}.inbox_key where consumer = $1::text and topic = $2::text
 union
select key_hash from {{schema}}.inbox where consumer = $1::text and topic = $2::text and state = 'blocked'
except
select key_hash from {{schema}}.inbox where consumer = $1::text and topic = $2::text and state = 'parked'
 limit $3::integer
