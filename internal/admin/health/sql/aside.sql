-- Counts the parked and blocked events by the second in which their wait in the inbox began.
-- $1 most events of a consumer and topic. Rows: events, Unix seconds. Indexes: inbox_age_idx, inbox_key_idx.
select count(*), floor(date_part('epoch', i.since))
  from {{schema}}.inbox_topic t
 cross join lateral (
       select coalesce({{replayed_at}}, created_at) as since from {{schema}}.inbox i
        where i.consumer = t.consumer and i.topic = t.topic and state in ('parked', 'blocked')
        order by key_hash, sequence limit $1::integer) i
 group by 2
