-- Counts the stored event if it has this topic and payload. A tombstone counts as an empty payload. An erased event counts as having
-- every payload, so that no late copy writes its content again.
-- $1 event_id, $2 topic, $3 payload. One row: 0 or 1. Index: outbox_pkey.
select count(*)
  from {{schema}}.written_before(array[$1::text], array[encode(sha256(coalesce($3::bytea, '')), 'hex')]) w
 where not w.differs and (select topic from {{schema}}.outbox where event_id = $1::text) = $2::text
