-- Takes the reader's lease and all shards, unless another process has the lease.
-- The reader takes the shards like a relay, so that the alerts about shards without an owner work with Debezium too.
-- $1 relay_id, $2 name, $3 length in milliseconds. Rows: lease_until and the anchor, or none. Index: outbox_relay_debezium_key.
with taken as (
  insert into {{schema}}.outbox_relay (relay_id, name, lease_ms, lease_until, carrier)
  values ($1::text::uuid, $2::text, $3::bigint, {{schema}}.clock() + $3::bigint * interval '1 millisecond', 'debezium')
      on conflict do nothing
  returning relay_id, lease_until
), claimed as (
  update {{schema}}.outbox_shard s set relay_id = t.relay_id, claim_id = t.relay_id, claim_version = s.claim_version + 1 from taken t
)
select lease_until, {{schema}}.anchor() from taken
