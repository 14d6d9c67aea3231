-- Reads events as relays send them, sent or not, in position order. The parked row has the edits of operators, but is deleted
-- when the event is sent. After that the audit supplies the edits, and the last value of each key wins.
-- $1 shard, $2 positions. Rows: as a record the columns of parked_due.sql, made up where there is no parked row.
-- Indexes: outbox_shard_position_key, outbox_receipt_batch_pkey, outbox_parked_pkey, audit_event_id_idx.
select record_send(row(state, blocks, attempts, revision, entry, topic_override, metadata_override, false, {{event}}))
  from (
    select coalesce(p.state, 'sent') as state, coalesce(p.blocks, false) as blocks, coalesce(p.attempts, 0) as attempts,
           coalesce(p.revision, 0) as revision, coalesce(p.entry, 0) as entry,
           coalesce(r.topic, p.topic_override) as topic_override,
           case when p.state is null then a.edited else p.metadata_override end as metadata_override,
           o.shard, o.position, o.event_id, o.topic, o.kind, o.aggregate_type, o.aggregate_id, o.aggregate_version, o.event_type, o.event_version,
           o.tenant, o.partition_key, o.payload, o.metadata, o.created_at
      from unnest($2::bigint[]) u(position)
     cross join lateral (select o.* from {{schema}}.outbox o where o.shard = $1::smallint and o.position = u.position offset 0) o
      left join lateral (
           select r.topic from {{schema}}.outbox_receipt_batch r
            where r.shard = o.shard and r.bucket = o.position >> 10 and o.position = any(r.positions) order by r.id limit 1) r on true
      left join {{schema}}.outbox_parked p on p.shard = o.shard and p.position = o.position
      left join lateral (
           select jsonb_object_agg(e.key, e.value) as edited
             from (select distinct on (d ->> 'field') substr(d ->> 'field', length('metadata.') + 1) as key, d -> 'after' as value
                     from {{schema}}.audit l
                    cross join lateral jsonb_array_elements(l.detail -> 'differences') d
                    where l.detail ->> 'event_id' = o.event_id and l.action = 'outbox.edit' and d ->> 'field' like 'metadata.%'
                    order by d ->> 'field', l.id desc) e) a on true) events
 order by position
