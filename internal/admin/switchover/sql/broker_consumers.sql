-- Lists this database's consumers with the events of the log that they have not read. Events that an operator has waived count only
-- while a process reads them. $1 the ends from broker_ends.sql, or '' for the log's present ends.
-- One row: a JSON array of LogConsumer. Index: outbox_log_pkey, the unread rows.
select coalesce(json_agg(json_build_object(
         'consumer', k.consumer, 'topic', k.topic, 'forgotten', k.awaited is null, 'reader', k.reader, 'unread', u.events,
         'oldest_unread_ms', (extract(epoch from {{schema}}.clock() - u.since) * 1000)::bigint,
         'paused', k.consumer in (select consumer from {{schema}}.inbox_pause)) order by k.consumer, k.topic), '[]')::text
  from (select consumer, topic, c.awaited, c.waived_until, g.reader, coalesce(g.next, 0) as next
          from (select * from {{schema}}.inbox_consumer where awaited and witness is null) c
          full join {{schema}}.inbox_lag g using (consumer, topic)) k
 cross join lateral (
       select sum(l.first + l.events - greatest(l.first, k.next)) as events, min(l.at) as since
         from {{schema}}.outbox_log l
        where l.topic = k.topic and l.first + l.events > k.next
          and l.first >= coalesce((select max(b.first) from {{schema}}.outbox_log b where b.topic = k.topic and b.first <= k.next), 0)
          and ($1::text = '' or l.first < (nullif($1::text, '')::jsonb ->> k.topic)::bigint)
          and (k.reader is not null or coalesce(l.at > k.waived_until, true))) u
