-- Finds positions that the outbox's sequence hands out a second time, as after TRUNCATE ... RESTART IDENTITY. A relay takes an event
-- at such a position for sent. Once the sequence has passed the old receipts, only the first bucket is compared, where it began again.
-- One row: whether an event has a position that was not handed out yet, and whether a receipt has, or is older than its event.
-- Indexes: outbox_shard_position_key and outbox_receipt_batch_pkey, for each shard.
with sequence as materialized (
  select coalesce(pg_sequence_last_value('{{schema}}.outbox_position_seq'), 0) as last
)
select coalesce(bool_or(last < (select o.position from {{schema}}.outbox o where o.shard = s.shard order by o.position desc limit 1)), false),
       coalesce(bool_or(
         last < any((select b.positions from {{schema}}.outbox_receipt_batch b
                      where b.shard = s.shard order by b.bucket desc, b.id desc limit 1)::bigint[])
         or exists (select from {{schema}}.outbox_receipt_batch b, unnest(b.positions) r(position)
                     where b.shard = s.shard and b.bucket = 0
                       and (select b.xid < o.xid and b.sent_at < o.created_at from {{schema}}.outbox o
                             where o.shard = s.shard and o.position = r.position))), false)
  from {{schema}}.outbox_shard s, sequence
