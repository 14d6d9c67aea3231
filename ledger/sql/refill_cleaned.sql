-- How far retention has cleaned a topic's events.
-- $1 topic. One row: the time before which events may be gone, or null, and how many offsets the cleaned part of the topic has.
-- Index: outbox_cleaned_pkey.
select cleaned_until, (select coalesce(sum(judged_below), 0)::bigint from {{schema}}.outbox_cleaned where topic = $1::text)
  from {{schema}}.ledger_control
