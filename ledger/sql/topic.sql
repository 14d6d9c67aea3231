-- Looks records up in the outbox. The statement's snapshot is newer than the records, so an absent event cannot be a late commit.
-- $1 snapshot. Of the records $2 topics, $3 partitions, $4 offsets, $5 event_ids (null = none that is valid), $6 keys (null = none
-- that is text), $7 SHA-256 of the payloads as hexadecimal text (null = a tombstone), $8 aggregate types ('' = no aggregate), $9
-- aggregate ids, $10 versions, $11 event types, $12 the rows of copies that adopt wrote, $13 the originals of poison messages ('' = none).
-- One row: JSON {positions, ahead, findings}; ahead has, for each partition, the first record whose event is not in the run.
-- Indexes: outbox_pkey, outbox_aggregate_version_key, outbox_receipt_batch_pkey,
-- ledger_resend_position_idx, outbox_parked_pkey, outbox_cleaned_pkey, each one probe a record, most of them only for records that
-- do not belong.
with s as materialized (
  select $1::text::pg_snapshot as snapshot, (select count(*) from {{schema}}.outbox_shard) as shards
), u as materialized (
  -- Other messages can inherit the header of a poison message, so the row must confirm it.
  select u.topic, u.partition, u."offset", u.key, u.hash, u.aggregate_type, u.aggregate_id, u.aggregate_version, u.event_type, u.original,
         case when u.adopted_row <> '' and (select o.topic = u.topic and o.metadata ->> 'event_id' = u.event_id
                                              from {{schema}}.outbox o where o.event_id = u.adopted_row)
              then u.adopted_row else u.event_id end as event_id
    from unnest($2::text[], $3::integer[], $4::bigint[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[], $10::bigint[], $11::text[], $12::text[], $13::text[])
         u(topic, partition, "offset", event_id, key, hash, aggregate_type, aggregate_id, aggregate_version, event_type, adopted_row, original)
), known as materialized (
  select u.topic, u.partition, u."offset", o.event_id, o.shard, o.position, o.aggregate_type, o.aggregate_id, o.aggregate_version,
         o.hash is not distinct from u.hash as same,
         (o.failed_on = u.topic) is true as put_back, -- from a poison topic, where the event must still have its own record
         o.topic = u.topic
         or exists (select from {{schema}}.outbox_receipt_batch b
                     where b.shard = o.shard and b.bucket = o.position >> 10 and b.topic = u.topic and o.position = any(b.positions) offset 0)
         or exists (select from {{schema}}.ledger_resend x where x.shard = o.shard and x.position = o.position and x.result = 'sent' and x.topic = u.topic offset 0)
         or exists (select from {{schema}}.outbox_parked p where p.shard = o.shard and p.position = o.position and p.topic_override = u.topic offset 0) as here,
         pg_visible_in_snapshot(o.xid, s.snapshot) as within
    from s, u
   cross join lateral (
         select o.event_id, o.shard, o.position, o.topic, o.aggregate_type, o.aggregate_id, o.aggregate_version, o.xid,
                o.metadata ->> 'topic_poisoned' as failed_on,
                coalesce(encode(sha256(o.payload), 'hex'), o.metadata #>> '{millrace_erased,sha256}') as hash
           from {{schema}}.outbox o where o.event_id = u.event_id offset 0) o
), stray as materialized (
  select u.*, coalesce(o.shard, mod(hashtextextended(coalesce(u.key, u.event_id), 0) & 9223372036854775807, s.shards)::smallint) as shard,
         o.position, o.event_id as other
    from s
   cross join u
    left join lateral (
         select o.event_id, o.shard, o.position from {{schema}}.outbox o
          where o.aggregate_type = u.aggregate_type and o.aggregate_id = u.aggregate_id and o.aggregate_version = u.aggregate_version
            and o.topic = u.topic and o.event_type = u.event_type offset 0) o on true
    left join lateral (select true as there from {{schema}}.outbox o where o.event_id = u.event_id offset 0) k on true
   where k.there is null
     -- Another service may put back its poison message of an event of this outbox.
     and not exists (select from {{schema}}.outbox o
                      where o.event_id = u.original and o.topic = u.topic
                        and coalesce(encode(sha256(o.payload), 'hex'), o.metadata #>> '{millrace_erased,sha256}') is not distinct from u.hash offset 0)
     and (not exists (select from {{schema}}.outbox_cleaned c where c.topic = u.topic and c.kafka_partition = u.partition and u."offset" < c.judged_below)
          -- Until it is explained, a finding stays, even if retention has since deleted the events around it.
          or exists (select from {{schema}}.ledger_current f
                      where f.kind in ('extra_in_topic', 'second_id') and f.state <> 'explained'
                        and f.subject = u.topic || '/' || u.partition || '/' || u."offset" offset 0))
), findings as (
  select case when k.here then 'payload_mismatch' else 'extra_in_topic' end as kind, k.topic, k.partition, k."offset", k.event_id, k.aggregate_type, k.aggregate_id,
         k.aggregate_version, k.shard, k.position,
         case when k.here then 'the record has another payload than the event' else 'the event was not sent to this topic' end as detail
    from known k where k.within and not ((k.here or k.put_back) and k.same)
   union all
  select case when t.other is null then 'extra_in_topic' else 'second_id' end, t.topic, t.partition, t."offset", t.event_id,
         nullif(t.aggregate_type, ''), nullif(t.aggregate_id, ''), nullif(t.aggregate_version, 0), t.shard, t.position,
         case when t.other is not null then 'the outbox has this event under ' || t.other
              when t.event_id is null then 'the record has no valid event_id' else 'the outbox does not have this event' end
    from stray t
)
select json_build_object(
         'positions', coalesce((select json_agg(k.position) from known k where k.here and k.same), '[]'),
         'ahead', (select json_object_agg(name, first) from (
             select topic || '/' || partition as name, min("offset") as first from known where not within group by topic, partition) a),
         'findings', coalesce((select json_agg(json_build_object(
             'kind', f.kind, 'subject', f.topic || '/' || f.partition || '/' || f."offset", 'topic', f.topic, 'partition', f.partition, 'offset', f."offset",
             'event_id', f.event_id, 'aggregate_type', f.aggregate_type, 'aggregate_id', f.aggregate_id, 'aggregate_version', f.aggregate_version,
             'shard', f.shard, 'position', f.position, 'detail', f.detail)) from findings f), '[]'))::text
