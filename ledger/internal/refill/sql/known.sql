-- Whether a consumer was seen to read a topic, the offsets below which retention has deleted its rows, as JSON by partition, and
-- ledger_control.consumed_until. The offsets include deleted duplicates, because a receipt can name the later copy of an event.
-- $1 consumer, $2 topic. One row. Indexes: inbox_age_idx, retention_consumer_pkey, inbox_purged_pkey.
select exists (select from {{schema}}.inbox where consumer = $1::text and topic = $2::text)
       or exists (select from {{schema}}.retention_consumer c where consumer = $1::text and topic = $2::text
                   and to_jsonb(c) ->> 'witness' is null), -- a peer's tables may be older than that column
       (select coalesce(json_object_agg(kafka_partition, below), '{}')::text
          from (select kafka_partition, max(greatest(below, duplicates_below)) as below from {{schema}}.inbox_purged
                 where consumer = $1::text and topic = $2::text and below > 0 group by 1) p),
       (select consumed_until from {{schema}}.ledger_control)
