-- Deletes the reader's lease if it has ended, or if the clock was set back. It waits for the writes under that lease.
-- No parameters. One row: whether Debezium is the carrier. Index: outbox_relay_debezium_key.
with ended as (
  delete from {{schema}}.outbox_relay
   where carrier = 'debezium'
     and (lease_until <= {{schema}}.clock() or lease_until > {{schema}}.clock() + 2 * lease_ms * interval '1 millisecond')
)
select exists (select from {{schema}}.outbox_carrier where carrier = 'debezium')
