-- Whether a consumer was seen to read a topic, its purge marks as JSON of offsets.Purges, and ledger_control.consumed_until.
-- $1 consumer, $2 topic. One row. Indexes: inbox_age_idx, retention_consumer_pkey, inbox_purged_pkey.
select (select true from {{schema}}.inbox where consumer = $1::text and topic = $2::text
         order by date_trunc('second', updated_at at time zone 'UTC') desc limit 1) is not null
       or exists (select from {{schema}}.retention_consumer c where consumer = $1::text and topic = $2::text
                   and c.witness is null),
       (select coalesce(json_agg(p), '[]')::text from {{schema}}.inbox_purged p where consumer = $1::text and topic = $2::text),
       (select consumed_until from {{schema}}.ledger_control)
