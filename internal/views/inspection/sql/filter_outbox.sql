-- The condition {{outbox_filter}}: a row of outbox meets a Filter.
-- $1 topic, $2 event type ('' matches all), $3 written since, $4 written before, $5 metadata that it has.
(($1::text = '' or topic = $1) and ($2::text = '' or event_type = $2) and created_at >= $3::timestamptz and created_at < $4::timestamptz
 and ($5::jsonb = '{}' or metadata @> $5 or {{all_metadata}} @> $5)) is true
