-- Reads the time, whether a topic has left a trace besides its events, and the positions of the events that an operator sent to it
-- from other topics. $1 topic. One row. Index: none; it scans outbox_receipt_batch.
select {{schema}}.clock(),
       exists (select from {{schema}}.inbox_consumer where topic = $1::text) or exists (select from {{schema}}.outbox_cleaned where topic = $1::text),
       array(select unnest(positions) from {{schema}}.outbox_receipt_batch where topic = $1::text)
