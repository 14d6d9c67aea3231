-- Finds the events of ordinary records: those of the run that were written for this topic, with this payload. topic.sql judges the rest.
-- $1 snapshot, $2 topics. Of the records $3 event_ids, $4 the number of the topic, $5 their SHA-256 sums, one after the other.
-- One row: a JSON array with the position of each record's event, or -1. Index: outbox_pkey.
select coalesce(array_to_json(array_agg(coalesce((
         select o.position from {{schema}}.outbox o
          where o.event_id = u.event_id and o.topic = ($2::text[])[u.topic] and pg_visible_in_snapshot(o.xid, (select $1::text::pg_snapshot))
            and sha256(o.payload) = substr($5::bytea, u.n::integer * 32 - 31, 32)), -1) order by u.n)), '[]')::text
  from unnest($3::text[], $4::integer[]) with ordinality u(event_id, topic, n)
