-- Lists the shards with their owners and progress. It examines at most $1 events after each frontier. The rate counts the owner's
-- receipts of the last 10 seconds, among the $1 highest rows. It reads no bucket below the highest one with an older receipt.
-- $1 events. Rows: shard, owner (id and name, '' = nobody), claim_version, frontier, events after it that are neither sent nor
-- parked, whether there were more to look at, sent per second, takeovers without progress, the event under suspicion, its
-- tries, the last error of its held topics and parked events.
-- Indexes: outbox_shard_position_key, outbox_receipt_batch_pkey, outbox_parked_pkey.
with failure as materialized (
  select distinct on (shard) shard, last_error
    from (select shard, last_error, updated_at as at from {{schema}}.outbox_parked where last_error <> '' and state <> 'discarded'
           union all
          select shard, last_error, since from {{schema}}.outbox_lane where last_error <> '') e
   order by shard, at desc
)
select s.shard, coalesce(s.relay_id::text, ''), coalesce(l.name, ''), s.claim_version, s.frontier_position,
       after.lag, after.seen >= $1::bigint, rate.per_second, s.takeovers,
       coalesce((select o.event_id from {{schema}}.outbox o where o.shard = s.shard and o.position = s.suspect), ''), s.suspect_tries,
       coalesce(failure.last_error, '')
  from {{schema}}.outbox_shard s
  left join {{schema}}.outbox_relay l on l.relay_id = s.relay_id
  left join failure on failure.shard = s.shard
 cross join lateral (
       select count(*) as seen,
              count(*) filter (where (select true from {{schema}}.outbox_receipt_batch r where r.shard = n.shard and r.bucket = n.position >> 10 and n.position = any(r.positions) limit 1) is null
                and (select true from {{schema}}.outbox_parked p where p.shard = n.shard and p.position = n.position) is null) as lag
         from (select o.shard, o.position from {{schema}}.outbox o
                where o.shard = s.shard and o.position > s.frontier_position
                order by o.position limit $1::bigint) n) after
 cross join lateral (
       -- Where the rows end before the 10 seconds do, they say how long they took.
       select (coalesce(sum(sent) filter (where fresh), 0) / case when count(*) = $1::bigint and bool_and(fresh)
                then greatest(extract(epoch from {{schema}}.clock() - min(sent_at)), 0.001) else 10 end)::float8 as per_second
         from (select r.sent_at, cardinality(r.positions) as sent, r.claim_version = s.claim_version and r.sent_at > {{schema}}.clock() - interval '10 seconds' as fresh
                 from {{schema}}.outbox_receipt_batch r where r.shard = s.shard
                  and r.bucket >= coalesce((select b.bucket from {{schema}}.outbox_receipt_batch b
                                             where b.shard = s.shard and b.sent_at <= {{schema}}.clock() - interval '10 seconds'
                                             order by b.bucket desc limit 1), 0)
                order by r.bucket desc, r.id desc limit $1::bigint) n) rate
 order by s.shard
