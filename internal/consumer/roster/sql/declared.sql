-- Finds a declaration of a consumer. One is outdated if the consumer has finished events long after its last heartbeat.
-- $1 consumer, $2 topic or '' for any. At most one row. Indexes: inbox_process_pkey, inbox_age_idx.
select true from {{schema}}.inbox_process p
 where p.consumer = $1::text and $2::text in ('', p.topic)
   and p.seen_at + interval '1 minute' > coalesce((
         select i.created_at from {{schema}}.inbox i where i.consumer = p.consumer and i.topic = p.topic and i.state = 'done'
          order by date_trunc('second', i.updated_at at time zone 'UTC') desc limit 1), '-infinity')
 limit 1
