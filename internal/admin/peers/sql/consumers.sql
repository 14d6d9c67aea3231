-- Lists the database's own consumers with their topics, except those that an operator has declared gone.
-- $1 most dead letters, and most waiting events, to count.
-- Rows: consumer, topic, last activity or null, parked, blocked, dead. Indexes: inbox_age_idx, inbox_key_idx, inbox_dead_idx.
with unfinished as materialized (
  select consumer, topic, count(*) filter (where state = 'parked') as parked, count(*) filter (where state = 'blocked') as blocked,
         count(*) filter (where state = 'dead') as dead
    from ((select consumer, topic, state from {{schema}}.inbox where state in ('parked', 'blocked') limit $1::integer)
          union all
          (select consumer, topic, state from {{schema}}.inbox where state = 'dead' order by updated_at desc limit $1)) i
   group by consumer, topic
)
select consumer, topic, l.at, coalesce(u.parked, 0), coalesce(u.blocked, 0), coalesce(u.dead, 0)
  from {{schema}}.inbox_consumer t
  left join unfinished u using (consumer, topic)
  left join lateral (
       select updated_at as at from {{schema}}.inbox i where i.consumer = t.consumer and i.topic = t.topic
        order by date_trunc('second', updated_at at time zone 'UTC') desc limit 1) l on true
 where t.awaited and (t.witness is null or t.has_rows) or u.dead is not null
 order by consumer, topic
