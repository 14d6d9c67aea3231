-- Lists the requests to discard pending events. $1 shards. Rows: shard, position, topic. The table is read whole.
select shard, position, topic from {{schema}}.outbox_discard where shard = any($1::smallint[])
