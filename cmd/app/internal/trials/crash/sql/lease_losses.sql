-- Lists the leases that their process has replaced with another. The last renewal may have been late already, so stalls and
-- handovers count from one lease length before it.
-- $1 length of a lease, $2 the pulse's pause, $3 the sum of its delays that is a stall, all in milliseconds.
-- Rows: name, when its first shard left (null if it had none), when it was replaced, whether there was a stall. Index: none.
with lease as (
  select relay_id, name, max(at) - $1::bigint * interval '1 millisecond' as since,
         lead(min(at)) over (partition by name order by max(at)) as replaced
    from {{journal}}.renewal
   group by relay_id, name
), gap as (
  select at, lead(at, 1, now()) over (order by at) as until from {{journal}}.pulse
)
select name, (select min(h.at) from {{journal}}.handover h where h.relay_id = l.relay_id and h.at > l.since), replaced,
       (select coalesce(sum(1000 * extract(epoch from g.until - g.at) - $2::bigint), 0) > $3::bigint
          from gap g
         where g.until > l.since and g.at < l.replaced)
  from lease l
 where replaced is not null
 order by replaced
