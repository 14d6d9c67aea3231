-- Groups the latest dead letters that failed alike, the largest group first. $1 most dead letters, $2 most groups.
-- Rows: consumer, topic, fingerprint, events, first failure, oldest, newest, and the newest one's class, error and event_id.
-- Index: inbox_dead_idx.
select g.*, e.*
  from (select consumer, topic, coalesce(fingerprint, 'none') as fingerprint, count(*) as n, min(created_at) as first, min(updated_at), max(updated_at) as newest
          from (select consumer, topic, fingerprint, created_at, updated_at from {{schema}}.inbox
                 where state = 'dead' order by updated_at desc limit $1::integer) d
         group by 1, 2, 3 order by n desc, 1, 2, 3 limit $2::integer) g
 cross join lateral (
       select coalesce(error_class, ''), coalesce(last_error, ''), event_id
         from (select consumer, topic, fingerprint, error_class, last_error, event_id from {{schema}}.inbox
                where state = 'dead' and updated_at = g.newest offset 0) i
        where (i.consumer, i.topic, coalesce(i.fingerprint, 'none')) = (g.consumer, g.topic, g.fingerprint) limit 1) e
 order by g.n desc, g.consumer, g.topic, g.fingerprint
