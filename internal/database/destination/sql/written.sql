-- Tells whether a topic is confirmed, or any of its events has a receipt. It runs only for a topic whose keys would move.
-- $1 topic. One row. No index of outbox covers the topic: it scans up to the first sent event, and probes receipts by primary key.
select exists (select from {{schema}}.outbox_topic where topic = $1::text) or exists (
  select from {{schema}}.outbox o
  where o.topic = $1::text and exists (
    select from {{schema}}.outbox_receipt_batch r
    where r.shard = o.shard and r.bucket = o.position >> 10 and o.position = any (r.positions)))
