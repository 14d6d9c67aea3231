-- Counts each consumer's parked, blocked and dead events, with the age of the oldest. It reads at most 100,000 rows of each state
-- to keep a scrape cheap.
-- $1 consumers at most, in the order of their names.
-- Rows: consumer, parked, blocked, dead, and the age of the oldest of each in seconds, 0 without any. Indexes: inbox_due_idx,
-- inbox_key_idx, inbox_dead_idx; the table holds far more rows in state done.
with aside as materialized (
  (select consumer, state, coalesce({{replayed_at}}, created_at) as created_at from {{schema}}.inbox i where state = 'parked' limit 100000)
   union all
  (select consumer, state, coalesce({{replayed_at}}, created_at) from {{schema}}.inbox i where state = 'blocked' limit 100000)
   union all
  (select consumer, state, created_at from {{schema}}.inbox where state = 'dead' limit 100000)
)
select consumer,
       count(*) filter (where state = 'parked'),
       count(*) filter (where state = 'blocked'),
       count(*) filter (where state = 'dead'),
       coalesce(extract(epoch from {{schema}}.clock() - min(created_at) filter (where state = 'parked')), 0)::float8,
       coalesce(extract(epoch from {{schema}}.clock() - min(created_at) filter (where state = 'blocked')), 0)::float8,
       coalesce(extract(epoch from {{schema}}.clock() - min(created_at) filter (where state = 'dead')), 0)::float8
  from aside
 group by consumer
 order by consumer
 limit $1::int
