-- Groups events that failed alike, the largest group first.
-- $1 to $11: see filter.sql. $12 most groups.
-- Grouping by owner first lets PostgreSQL hash the rows instead of sorting them. The latest error of a group is found by its time.
-- Indexes: as in list.sql.
with selected as not materialized (
  select consumer, topic, coalesce(fingerprint, 'none') as fingerprint, event_id, created_at, updated_at, owner, replays, error_class, last_error
    from {{schema}}.inbox
   where state in ({{state}}) and {{filter}}
), grouped as (
  select consumer, topic, fingerprint, sum(n)::bigint as n, min(oldest) as oldest, max(newest) as newest,
         coalesce(string_agg(distinct owner, ', '), '') as owners, max(replays) as replays,
         coalesce(sum(n) filter (where owner is null), 0)::bigint as unassigned, min(first_failure) as first_failure
    from (select consumer, topic, fingerprint, owner, count(*) as n, min(updated_at) as oldest, max(updated_at) as newest, max(replays) as replays,
                 min(created_at) as first_failure
            from selected group by consumer, topic, fingerprint, owner) owned
   group by consumer, topic, fingerprint
   order by sum(n) desc, consumer, topic, fingerprint
   limit $12::integer
)
select distinct on (g.n, g.consumer, g.topic, g.fingerprint)
       g.consumer, g.topic, g.fingerprint, g.n, g.oldest, g.newest, coalesce(e.error_class, ''), coalesce(e.last_error, ''), e.event_id, g.owners, g.replays,
       g.unassigned, g.first_failure
  from (select * from selected where updated_at = any(array(select newest from grouped)) offset 0) e
  join grouped g on (g.consumer, g.topic, g.fingerprint, g.newest) = (e.consumer, e.topic, e.fingerprint, e.updated_at)
 order by g.n desc, g.consumer, g.topic, g.fingerprint, e.event_id
