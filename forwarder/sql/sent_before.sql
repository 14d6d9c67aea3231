-- Tells whether any event of a topic has a receipt. It runs only before a topic is held because its keys would move.
-- $1 topic. One row. No index covers the topic: it scans the outbox up to the first sent event, and probes receipts by primary key.
select exists (
  select from {{schema}}.outbox o
  where o.topic = $1 and exists (
    select from {{schema}}.outbox_receipt_batch r
    where r.shard = o.shard and r.bucket = o.position >> 10 and o.position = any (r.positions)))
