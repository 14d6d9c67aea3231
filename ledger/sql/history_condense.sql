-- Removes from older runs what the history has too. A finding stays if it was explained after its run had ended.
-- No parameters. Indexes: ledger_finding_pkey, ledger_history_pkey; ledger_run is read whole.
with older as materialized (
  select id, number, condensed
    from (select id, number, condensed from {{schema}}.ledger_run where state = 'done' order by watermark desc offset 1) r
   where number is not null
), spare as (
  select f.tid
    from older r
   cross join lateral (select f.ctid as tid, f.id, f.state from {{schema}}.ledger_finding f where f.run_id = r.id offset 0) f
   where exists (select from {{schema}}.ledger_history h
                  where h.id = f.id and h.first_run <= r.number and coalesce(h.end_run > r.number, true) and h.state = f.state offset 0)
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
