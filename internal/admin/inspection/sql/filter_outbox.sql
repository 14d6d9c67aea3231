-- The condition {{outbox_filter}}: a row of outbox meets a Filter.
-- $1 topic, $2 event type ('' matches all), $3 written since, $4 written before, $5 metadata that it has.
-- The planner drops the comparisons with the first and the last day, which saves a tenth of a search of payloads.
(($1::text = '' or topic = $1) and ($2::text = '' or event_type = $2)
 and ($3::timestamptz = '0001-01-01Z' or created_at >= $3) and ($4::timestamptz = '9999-01-01Z' or created_at < $4)
 and ($5::jsonb = '{}' or metadata @> $5 or {{all_metadata}} @> $5)) is true
