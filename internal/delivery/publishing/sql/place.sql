-- Replaces the last 12 digits of each id, so that the outbox's column shard is the same for all ids of a topic. That takes as many
-- tries as there are shards, on average. Never change the result for an id, because derived ids must stay the same.
-- $1 event_id text[], $2 topic, $3 the number of shards. One row for each id, in the order given.
select (select tried
          from (select generate_series(1, 65536)) seeds (seed), -- in a select list, it stops at the limit
               concat(left(u.id, -12), lpad(to_hex(hashtextextended(u.id, seed)), 12, '0')) tried
         where mod(hashtextextended(tried, 0) & 9223372036854775807, $3::bigint)
             = mod(hashtextextended($2::text, 0) & 9223372036854775807, $3::bigint)
         limit 1)
  from unnest($1::text[]) with ordinality u (id, n)
 order by u.n
