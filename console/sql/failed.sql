-- Counts the dead letters by the period of their last failure.
-- $1 starts in Unix seconds, $2 seconds of a period. Rows: a count for each start, in order. Index: inbox_dead_idx.
select (select count(*) from {{schema}}.inbox
         where state = 'dead' and updated_at >= to_timestamp(at) and updated_at < to_timestamp(at + $2::bigint))
  from unnest($1::bigint[]) at
 order by at
