-- Says whether a consumer takes events from its inbox. A claim moves due_at into the future, and its result changes updated_at.
-- $1 consumer, $2 topic, $3 when the refill began.
-- One row: JSON {now, claimed, offered}; offered = an event is due, and the consumer is not paused. Indexes: inbox_due_idx, inbox_age_idx.
with now as materialized (select {{schema}}.clock() as at)
select json_build_object(
         'now', (table now),
         'claimed', coalesce(
           (select true from {{schema}}.inbox
             where consumer = $1::text and (topic = $2::text) is true and state = 'parked' and due_at > (table now) and claim > 0 order by due_at limit 1),
           (select true from {{schema}}.inbox
             where consumer = $1::text and topic = $2::text and claim > 0
               and date_trunc('second', updated_at at time zone 'UTC') >= date_trunc('second', $3::timestamptz at time zone 'UTC')
             order by date_trunc('second', updated_at at time zone 'UTC') desc limit 1)),
         'offered', (select true from {{schema}}.inbox
                      where consumer = $1::text and (topic = $2::text) is true and state = 'parked' and due_at <= (table now) order by due_at limit 1)
                    and not exists (select from {{schema}}.inbox_pause where consumer = $1::text))::text
