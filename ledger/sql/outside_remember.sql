-- Remembers the readers of a witness, and drops the retired ones. A forgotten reader has returned if it was active afterwards.
-- A reader takes over the row of a forgotten consumer of this database, because a consumer that moves away keeps its group.
-- $1 witness, $2 JSON {readers, retired}, each an array of {consumer, topic, active} or null. No rows. Index: retention_consumer_pkey.
with reader as materialized (
  select * from jsonb_to_recordset(nullif($2::jsonb -> 'readers', 'null')) r(consumer text, topic text, active timestamptz)
), retired as (
  delete from {{schema}}.retention_consumer c
   using jsonb_to_recordset(nullif($2::jsonb -> 'retired', 'null')) r(consumer text, topic text)
   where (c.consumer, c.topic, c.witness) = (r.consumer, r.topic, $1::text)
), returned as (
  update {{schema}}.retention_consumer c set returned = true
    from reader r
   where (c.consumer, c.topic, c.witness) = (r.consumer, r.topic, $1::text) and not c.returned and r.active > c.forgotten_at
), moved as (
  update {{schema}}.retention_consumer c set witness = $1::text, forgotten_at = null
    from reader r
   where (c.consumer, c.topic) = (r.consumer, r.topic) and c.witness is null and c.forgotten_at is not null and not c.returned
)
insert into {{schema}}.retention_consumer (consumer, topic, witness)
select consumer, topic, $1::text from reader
    on conflict do nothing
