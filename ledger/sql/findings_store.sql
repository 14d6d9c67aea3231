-- Stores the findings of a page.
-- $1 run_id, $2 findings as a JSON array. Index: ledger_finding_subject_key.
insert into {{schema}}.ledger_finding
       (run_id, kind, subject, event_id, operation_id, source, consumer, aggregate_type, aggregate_id, aggregate_version, topic, kafka_partition,
        kafka_offset, shard, position, committed_at, detail, state, peer)
select $1::uuid, f.kind, f.subject, f.event_id, f.operation_id, f.source, f.consumer, f.aggregate_type, f.aggregate_id, f.aggregate_version, f.topic,
       f.partition, f."offset", f.shard, f.position, f.committed_at, f.detail, coalesce(nullif(f.state, ''), 'open'), f.peer
  from jsonb_to_recordset($2::jsonb) f(kind text, subject text, event_id text, operation_id text, source text, consumer text, aggregate_type text,
       aggregate_id text, aggregate_version bigint, topic text, partition integer, "offset" bigint, shard smallint, position bigint, committed_at timestamptz,
       detail text, state text, peer text)
    on conflict (run_id, kind, subject) do nothing
