-- Describes a consumer of a topic. A declaration is outdated if the consumer has finished events long after its last heartbeat.
-- $1 consumer, $2 topic. One row: whether it declares itself, and when its oldest finished row was written, or null.
-- Indexes: inbox_process_pkey, inbox_age_idx.
with finished as not materialized (
  select created_at, date_trunc('second', updated_at at time zone 'UTC') as second
    from {{schema}}.inbox where consumer = $1::text and topic = $2::text and state = 'done'
)
select ({{heartbeat}} > coalesce((select created_at from finished order by second desc limit 1) - interval '1 minute', '-infinity')) is true,
       (select created_at from finished order by second limit 1)
