-- Counts the events of a topic that a consumer has finished in the last minute.
-- $1 consumer, $2 topic, $3 where to stop counting. One row: events. Index: inbox_age_idx, with the settings of by_index.
select count(*)
  from (select from {{schema}}.inbox
         where consumer = $1::text and topic = $2::text and state = 'done'
           and date_trunc('second', updated_at at time zone 'UTC') >= (select {{schema}}.clock() - interval '1 minute') at time zone 'UTC'
         order by date_trunc('second', updated_at at time zone 'UTC') limit $3::bigint) i
