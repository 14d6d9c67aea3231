-- Lists the lost events that a repair has sent. $1 rows at most. Rows: event_id, topic, partition, offset.
-- Indexes: outbox_parked_quarantined_idx, ledger_resend_position_idx.
select p.event_id, x.topic, x.kafka_partition, x.kafka_offset
  from {{schema}}.outbox_parked p
  join {{schema}}.ledger_resend x on x.shard = p.shard and x.position = p.position and x.event_id = p.event_id and x.result = 'sent'
 where p.state = 'quarantined' and p.stage = 'carrier'
 limit $1::integer
