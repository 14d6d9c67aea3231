-- Gives the reader's lease and its shards back. $1 relay_id. No rows. Index: outbox_relay_pkey.
with ended as (delete from {{schema}}.outbox_relay where relay_id = $1::text::uuid returning relay_id)
update {{schema}}.outbox_shard s set relay_id = null, claim_id = null from ended e where s.relay_id = e.relay_id
