-- Counts what a replay would begin with. Parameters and index: see replay_pick.sql, which comes first.
-- Rows: consumer, topic, state, refusal ('' = to be replayed), events, and the digest of all events that are to be replayed.
select consumer, topic, state, coalesce(refusal, ''), count(*), coalesce(sum(sum(digest) filter (where refusal is null)) over (), 0)::text
  from picked
 group by consumer, topic, state, refusal
 order by consumer, topic, state, refusal nulls first
