-- $1 consumer, $2 topic. One row: whether the inbox has rows left that are old enough to go, and how many rows were deleted so far.
-- An old event goes before its row of the inbox. Index: inbox_age_idx, a probe.
select coalesce((select date_trunc('second', i.updated_at at time zone 'UTC') from millrace.inbox i
                  where i.consumer = $1::text and i.topic = $2::text
                  order by date_trunc('second', i.updated_at at time zone 'UTC')
                  limit 1) < date_trunc('second', (millrace.clock() - interval '14 days') at time zone 'UTC'), false),
       (select coalesce(sum(n_tup_del), 0)::bigint from pg_stat_user_tables where schemaname = 'millrace' and relname in ('outbox', 'inbox'))
