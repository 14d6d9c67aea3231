-- Counts the events that only the inbox can still deliver. $1 topics, empty = all; $2 whether waiting events count, or only dead ones.
-- Rows: consumer, 'dead' or 'waiting', events. Indexes: inbox_dead_idx, inbox_key_idx.
select consumer, state, count(*)
  from (select consumer, topic, 'dead' as state from {{schema}}.inbox where state = 'dead'
         union all
        select consumer, topic, 'waiting' from {{schema}}.inbox where state in ('parked', 'blocked') and $2::boolean) i
 where coalesce(cardinality($1::text[]), 0) = 0 or topic = any($1::text[])
 group by 1, 2
 order by 1, 2
