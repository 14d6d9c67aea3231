-- Counts the processes that send heartbeats, and those that have fallen silent lately. A heartbeat is due every 10 seconds.
-- No parameters. Rows: consumer, topic, the two numbers. The table is small and read whole.
select consumer, topic, count(*) filter (where not silent), count(*) filter (where silent)
  from (select consumer, topic, seen_at < {{schema}}.clock() - interval '15 seconds' as silent
          from {{schema}}.inbox_process where seen_at > {{schema}}.clock() - interval '10 minutes') p
 group by consumer, topic
