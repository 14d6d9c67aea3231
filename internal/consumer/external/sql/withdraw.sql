-- Deletes a step that the other system has refused. A repeated step stays, because another of its tries has an unknown outcome.
-- $1 consumer, $2 event_id, $3 step. Index: external_effect_pkey.
delete from {{schema}}.external_effect
 where consumer = $1::text and event_id = $2::text and step = $3::text and (state = 'begun') is true and repeated_at is null
