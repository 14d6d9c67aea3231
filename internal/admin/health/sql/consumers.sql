-- Lists the consumers with their topics, including those that have no inbox rows.
-- No parameters. Rows: consumer, topic, last activity or null, whether an operator has declared it gone, whether it stores offsets.
-- Index: inbox_age_idx.
select consumer, topic, l.at, t.gone, (consumer, topic) in (select consumer, topic from {{schema}}.inbox_offset)
  from (select * from {{schema}}.inbox_consumer where has_rows or (awaited or gone) and witness is null) t
  left join lateral (
       select updated_at as at from {{schema}}.inbox i where i.consumer = t.consumer and i.topic = t.topic
        order by date_trunc('second', updated_at at time zone 'UTC') desc limit 1) l on true
 order by consumer, topic
