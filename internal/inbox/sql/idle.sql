-- Finds for each subscription the earliest due_at of the events that claim.sql has for it, and finds all paused consumers.
-- Arrays, an element a subscription: $1 consumers, $2 topics. $3 milliseconds to look back, null = no limit.
-- $4 milliseconds without a heartbeat after which a process is silent.
-- Rows: consumer, topic, that time or null, false, and the latest heartbeat of a silent process or null. For a pause: consumer, '',
-- null, true and null. A time before 1970 becomes 'epoch'.
-- On a read-only server, a subscription gets no row. It then tries a claim, whose error makes the consumer reconnect.
-- Indexes: inbox_due_idx, inbox_pause_pkey, inbox_process_pkey.
select s.consumer, s.topic, case when due.at < 'epoch' then 'epoch' else due.at end, false,
       (select max(r.seen_at) from {{schema}}.inbox_process r
         where r.consumer = s.consumer and r.topic = s.topic and r.seen_at < {{schema}}.clock() - $4::bigint * interval '1 millisecond')
  from unnest($1::text[], $2::text[]) as s(consumer, topic)
  left join {{schema}}.inbox_pause p on p.consumer = s.consumer
 cross join {{schema}}.first_due(s.consumer, s.topic,
              coalesce({{schema}}.clock() - $3::bigint * interval '1 millisecond', '-infinity'), {{schema}}.clock(), p.since) as due(at)
 where not current_setting('transaction_read_only')::boolean
union all
select consumer, '', null, true, null from {{schema}}.inbox_pause
