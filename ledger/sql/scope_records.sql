-- Lists the records that a run has flagged.
-- $1 run_id. One row: a JSON object with the offsets of each partition. Index: ledger_finding_subject_key.
select coalesce(json_object_agg(name, offsets), '{}')::text
  from (select topic || '/' || kafka_partition as name, json_agg(kafka_offset) as offsets
          from {{schema}}.ledger_finding
         where run_id = $1::uuid and kind in ('payload_mismatch', 'second_id', 'extra_in_topic') and kafka_offset is not null
         group by topic, kafka_partition) f
