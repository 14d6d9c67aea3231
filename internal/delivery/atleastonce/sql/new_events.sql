-- Finds the events that have no inbox row, and whose keys are not blocked.
-- $1 consumer, $2 topic. Arrays as text: $3 event_ids, $4 SHA-256 of each columns.WaitKey, $5 UUIDs that transactional mode would take
-- as ids, empty for none, $6 their offsets.
-- One row: their places in the arrays, from 0. Indexes: inbox_pkey, inbox_key_pkey.
select array(
  select e.n - 1
    -- The subqueries hide the arrays' length. Otherwise PostgreSQL plans each call with few events anew, which takes longer than running it.
    from unnest((select $3::text::text[]), (select $4::text::bytea[]), (select $5::text::text[]), (select $6::text::bigint[]))
         with ordinality as e(id, key_hash, uuid, at, n)
   -- Only inbox_pkey gives this order without a sort. With "=", a plan for an empty table can read all of a consumer's rows for each id.
   where (select true from {{schema}}.inbox i
           where i.consumer = (select $1::text) and i.event_id between e.id and e.id order by i.event_id limit 1) is null
     and (e.uuid = '' or (select i.kafka_offset from {{schema}}.inbox i
           where i.consumer = (select $1::text) and i.event_id between e.uuid and e.uuid order by i.event_id limit 1) is distinct from e.at)
     and (e.uuid = '' or e.at <> all(array(select i.kafka_offset from {{schema}}.inbox i
           where i.consumer = (select $1::text) and {{topic_ids}} order by i.event_id)) is not false)
     and not exists (select from {{schema}}.inbox_key k where k.consumer = $1::text and k.topic = $2::text and k.key_hash = e.key_hash offset 0)
)::text
