-- The condition {{inbox_filter}}: the row of inbox with the alias i meets a Filter. $1 to $5 as in filter_outbox.sql.
-- Watermill's CQRS keeps an event's type in the header "name".
(($1::text = '' or i.topic = $1) and ($2::text = '' or coalesce(i.headers ->> 'event_type', i.headers ->> 'name') = $2)
 and i.created_at >= $3::timestamptz and i.created_at < $4::timestamptz
 and ($5::jsonb = '{}'
      or coalesce(i.headers, '{}') @> case when i.record_key = convert_to($5 ->> 'partition_key', 'UTF8') then $5 - 'partition_key' else $5 end)) is true
