-- Finds the events that the outbox has with this topic and payload. A tombstone counts as an empty payload. An erased event counts as
-- having every payload, so that no late duplicate writes its content again.
-- $1 event_ids, $2 topic, $3 SHA-256 of their payloads, hexadecimal. Rows: the index of each such event, from 0. Index: outbox_pkey.
select e.n - 1
  from unnest($1::text[], $3::text[]) with ordinality e(id, hash, n)
 cross join lateral {{schema}}.written_before(array[e.id], array[e.hash]) w
 where not w.differs and (select topic from {{schema}}.outbox where event_id = e.id) = $2::text
