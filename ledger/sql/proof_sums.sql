-- Adds up the tallies of the proof.
-- $1 aggregate types that a Source covers, $2 where the objective's window begins.
-- Rows: source, consumer, state, whether a Source covers them, their number, published, late. Index: none.
select source, consumer, state, aggregate_type = any($1::text[]), sum(n)::bigint,
       coalesce(sum(published) filter (where newest > $2::timestamptz), 0)::bigint, coalesce(sum(late) filter (where newest > $2::timestamptz), 0)::bigint
  from {{schema}}.ledger_tally
 group by 1, 2, 3, 4
