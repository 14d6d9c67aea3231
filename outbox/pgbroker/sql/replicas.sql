-- Lists the topics of the processes that have not stopped, and whose heartbeat is not late. $1 that limit in milliseconds.
-- A process that has let a lease run out since its heartbeat is probably dead, and is left out too.
-- A cursor's owner is the id of its process. A wrapped subscriber uses another id, so its name counts.
-- Rows: process, name, consumer, topic, heartbeat, its age in nanoseconds, whether the process reads the topic. One heartbeat
-- gives each of its rows another time, so the first stands for all.
select p.process::text, p.name, p.consumer, p.topic, min(p.seen_at) over (partition by p.process), (extract(epoch from t.now - p.seen_at) * 1e9)::bigint,
       coalesce(c.lease_until > t.now and (c.owner = p.process or c.owner_name = p.name and not exists (
         select from {{schema}}.inbox_process o where o.consumer = c.consumer and o.topic = c.topic and o.process = c.owner)), false)
  from {{schema}}.clock() t(now), {{schema}}.inbox_process p
  join {{schema}}.inbox_cursor c on c.consumer = p.consumer and c.topic = p.topic
 where not p.stopped and p.seen_at > t.now - $1::bigint * interval '1 millisecond'
   and not exists (select from {{schema}}.inbox_cursor x where x.owner = p.process and x.lease_until between p.seen_at and t.now)
 order by p.consumer, p.topic, p.process
