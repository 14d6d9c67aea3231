-- Finds the subscriptions whose parked events have been due for long. It leaves out the events that another process may have to take,
-- and reads at most 1,000 rows for each subscription.
-- $1 a JSON array of roster.Entry, $2 milliseconds. Rows: consumer, topic, seconds since the first was due. Index: inbox_due_idx.
select s.consumer, s.topic, extract(epoch from {{schema}}.clock() - first.due_at)::bigint
  from jsonb_to_recordset($1::text::jsonb) s(consumer text, topic text, types text[], others boolean)
 cross join lateral (
       select due_at
         from (select due_at, unrouted_type, headers from {{schema}}.inbox i
                where i.consumer = s.consumer and i.topic = s.topic and i.state = 'parked'
                  and i.due_at < (select {{schema}}.clock()) - $2::bigint * interval '1 millisecond'
                order by due_at limit 1000) due
        where unrouted_type is null and (s.others or coalesce(nullif(headers ->> 'event_type', ''), headers ->> 'name') = any(s.types))
        order by due_at limit 1) first
 order by 1, 2
