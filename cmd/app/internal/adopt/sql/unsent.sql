-- Begins a statement about the events that a rollback concerns. Dead-letter records stay, because a missing .dlq topic would
-- block the old forwarder. $1 topics, empty = all; $2 the lowest transaction id.
-- Indexes: outbox_xid_position_idx, outbox_receipt_batch_pkey.
with unsent as materialized (
  select o.event_id, o.shard, o.position, o.xid, coalesce(p.topic_override, o.topic) as topic, p.metadata_override,
         coalesce(o.deliver_at > {{schema}}.clock(), false) as scheduled,
         coalesce(p.state = 'quarantined', false)
         or exists (select from {{schema}}.outbox_pause s
                     where s.topic = o.topic or (s.aggregate_type, s.aggregate_id) = (o.aggregate_type, o.aggregate_id)) as stopped
    from {{schema}}.outbox o
    left join {{schema}}.outbox_parked p using (shard, position)
   where o.xid >= $2::text::xid8
     and not exists (select from {{schema}}.outbox_receipt_batch b
                      where b.shard = o.shard and b.bucket = o.position >> 10 and o.position = any(b.positions))
     and p.state is distinct from 'discarded' and not o.metadata ? 'consumer_poisoned'
     and (coalesce(cardinality($1::text[]), 0) = 0 or coalesce(p.topic_override, o.topic) = any($1::text[]))
)
