-- Returns the state of each operation's least advanced event.
-- $16 states, the least advanced first. $17 the proof's horizon, or null.
-- One row: a JSON array with, for each operation in their order, {events, positions, old, state, settled}: whether it has any, where
-- they are, whether one is older than $17, null where none is in the run, and whether all are in the run and settled.
select coalesce(json_agg(json_build_object('events', f.i is not null, 'positions', f.positions, 'old', f.old, 'state', ($16::text[])[j.rank],
                                           'settled', j.settled = cardinality(f.positions)) order by op.i), '[]')::text
  from op
  left join (select i, array_agg(position) as positions, bool_or(created_at < $17::timestamptz) as old from found group by i) f on f.i = op.i
  left join (select i, min(array_position($16::text[], state)) as rank, count(*) filter (where settled) as settled from judged group by i) j on j.i = op.i
