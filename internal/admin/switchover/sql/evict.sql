-- Ends every lease, and waits for the writes under the reader's lease and under the relays' claims. No parameters. Rows: not read.
with ended as (delete from {{schema}}.outbox_relay returning true)
select from {{schema}}.outbox_shard where (select count(*) from ended) >= 0 order by shard for update
