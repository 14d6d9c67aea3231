-- Counts the oldest dead letters by consumer and topic, the largest group first. $1 dead letters at most.
-- Rows: consumer, topic, dead letters, when the oldest failed, whether the limit was reached. Index: inbox_dead_idx.
select consumer, topic, count(*), min(updated_at), sum(count(*)) over () = $1::integer
  from (select consumer, topic, updated_at from {{schema}}.inbox where state = 'dead' order by updated_at limit $1::integer) dead
 group by consumer, topic
 order by 3 desc, 1, 2
