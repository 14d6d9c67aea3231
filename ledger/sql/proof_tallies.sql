-- Puts a run's tallies into the proof, in place of those that it has read again. Tallies of abandoned runs go too.
-- $1 run_id, $2 the sorted bounds of the blocks that it has read (first, end, first, ...), $3 the sources that it has continued,
-- $4 since or null. No rows. Index: none.
with gone as (
  delete from {{schema}}.ledger_tally
   where run_id is not null
      or case source when '' then width_bucket(block, $2::bigint[]) % 2 = 1 else source <> all($3::text[]) or newest < $4::timestamptz end
  returning *
)
insert into {{schema}}.ledger_tally (source, block, aggregate_type, consumer, state, n, published, late, oldest, newest)
select source, block, aggregate_type, consumer, state, sum(n), sum(published), sum(late), min(oldest), max(newest)
  from gone
 where run_id = $1::uuid
 group by source, block, aggregate_type, consumer, state
