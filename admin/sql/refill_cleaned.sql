-- How far retention has cleaned a topic's events.
-- $1 topic. One row: JSON {until, below}: the time before which events may be gone, or null, and by partition the offset at which its
-- cleaned part ends. Index: outbox_cleaned_pkey.
select json_build_object('until', cleaned_until,
         'below', (select json_object_agg(kafka_partition, judged_below) from {{schema}}.outbox_cleaned where topic = $1::text))::text
  from {{schema}}.ledger_control
