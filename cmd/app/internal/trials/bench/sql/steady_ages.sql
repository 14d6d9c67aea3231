-- How far Millrace's upkeep is behind. No parameters.
-- One row, in seconds: the age of the newest proof, which is infinite without one, and that of the oldest event or inbox row.
-- Indexes: ledger_run_watermark_idx, outbox_shard_position_key, inbox_age_idx.
select coalesce(extract(epoch from now() - (select max(watermark) from millrace.ledger_run where state = 'done'))::float8, 'infinity'),
       extract(epoch from now() - least(
         now(),
         (select min(o.created_at)
            from millrace.outbox_shard s
           cross join lateral (select o.created_at from millrace.outbox o where o.shard = s.shard order by o.position limit 1) o),
         (select min(i.updated_at)
            from millrace.inbox_topic t
           cross join lateral (
                 select i.updated_at from millrace.inbox i where i.consumer = t.consumer and i.topic = t.topic
                  order by date_trunc('second', i.updated_at at time zone 'UTC') limit 1) i)))::float8
