-- Tells when a consumer's oldest finished row of a topic was written.
-- $1 consumer, $2 topic. One row: that time, or null. Index: inbox_age_idx.
select (select created_at from {{schema}}.inbox where consumer = $1::text and topic = $2::text and state = 'done'
         order by date_trunc('second', updated_at at time zone 'UTC') limit 1)
