-- Removes from older runs what the history has too. Two sorts of rows stay. One is a finding that was explained after its run had ended.
-- The other is an open finding that the cleaner of an older program reads: for each event, it asks the newest run of this anchor whose
-- events_since includes that event.
-- No parameters. Indexes: ledger_finding_pkey, ledger_history_pkey, outbox_shard_position_key; ledger_run is read whole.
with done as materialized (
  select id, number, condensed, coalesce(events_since, '-infinity') as first, anchor = (select {{schema}}.anchor()) as consulted,
         coalesce(min(coalesce(events_since, '-infinity')) over later, 'infinity') as next, row_number() over (order by watermark desc) as age
    from {{schema}}.ledger_run
   where state = 'done'
  window later as (partition by anchor order by watermark desc rows between unbounded preceding and 1 preceding)
), older as materialized (
  select * from done where number is not null and age > 1
), spare as (
  select f.tid
    from older r
   cross join lateral (select f.ctid as tid, f.id, f.state, f.shard, f.position from {{schema}}.ledger_finding f where f.run_id = r.id offset 0) f
   where exists (select from {{schema}}.ledger_history h
                  where h.id = f.id and h.first_run <= r.number and coalesce(h.end_run > r.number, true) and h.state = f.state offset 0)
     and not (r.consulted and f.state = 'open' and r.first < r.next
              and exists (select from {{schema}}.outbox o
                           where o.shard = f.shard and o.position = f.position and o.created_at >= r.first and o.created_at < r.next offset 0))
), findings as (
  delete from {{schema}}.ledger_finding where ctid = any(array(table spare))
), losses as (
  delete from {{schema}}.ledger_part where run_id = any(array(select id from older where not condensed)) and pass = 'skipped'
)
update {{schema}}.ledger_run
   set condensed = true, plan = plan - 'offsets' - 'behind',
       report = report || '{"anomalies": []}' || jsonb_strip_nulls(jsonb_build_object(
                  'not_compared', (select jsonb_agg(c - 'event_ids') from jsonb_array_elements(report -> 'not_compared') c)))
 where id = any(array(select id from older where not condensed))
