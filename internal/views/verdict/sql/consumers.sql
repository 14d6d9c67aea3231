-- Lists the consumers with their topics, including those that have no inbox rows. It counts at most 10,000 waiting events each.
-- No parameters. Rows: consumer, topic, last activity or null, parked, blocked, whether an operator has declared it gone.
-- Indexes: inbox_age_idx, inbox_key_idx.
select consumer, topic, l.at, w.parked, w.blocked, t.gone
  from (select * from {{schema}}.inbox_consumer where has_rows or (awaited or gone) and witness is null) t
  left join lateral (
       select updated_at as at from {{schema}}.inbox i where i.consumer = t.consumer and i.topic = t.topic
        order by date_trunc('second', updated_at at time zone 'UTC') desc limit 1) l on true
 cross join lateral (
       select count(*) filter (where state = 'parked') as parked, count(*) filter (where state = 'blocked') as blocked
         from (select state from {{schema}}.inbox i
                where i.consumer = t.consumer and i.topic = t.topic and state in ('parked', 'blocked')
                order by key_hash, sequence limit 10000) i) w
 order by consumer, topic
