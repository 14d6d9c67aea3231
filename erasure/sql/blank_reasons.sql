-- Removes what operators wrote about events: reasons, edited metadata and searched error texts. Who did what, and when, stays.
-- A job counts only if all its events are among these. The reasons of erasures stay.
-- $1 only count, $2 event_ids, $3 aggregate type and $4 id ('' = none). Rows: table, and how many rows had such a text.
-- Indexes: audit_event_id_idx, audit_subject_idx, replay_event_pkey, ledger_resend_pkey. The tables of jobs, pauses and explanations
-- are read whole.
with known as materialized (
  select id collate "C" as id from unnest($2::text[]) id
), replay as materialized (
  select id, reason from {{schema}}.replay r
   where (select true from {{schema}}.replay_event e where e.replay_id = r.id limit 1)
     and (select true from {{schema}}.replay_event e where e.replay_id = r.id and e.event_id not in (select id from known) limit 1) is null
), repair as materialized (
  select id, reason from {{schema}}.ledger_repair r
   where (select true from {{schema}}.ledger_resend e where e.repair_id = r.id limit 1)
     and (select true from {{schema}}.ledger_resend e where e.repair_id = r.id and e.event_id not in (select id from known) limit 1) is null
), halt as materialized (
  select job_id from {{schema}}.job_halt where job_id in (select id from replay union all select id from repair) and reason <> '(erased)'
), resend as materialized (
  select e.repair_id, e.n
    from {{schema}}.ledger_repair r
   cross join lateral (select * from {{schema}}.ledger_resend e where e.repair_id = r.id and e.event_id = any($2::text[]) offset 0) e
   where e.result = 'failed' and e.detail <> '(erased)'
), entry as materialized (
  select id, detail
    from (select id, action, reason, detail from {{schema}}.audit where (detail ->> 'event_id') collate "C" = any($2::text[])
          union
          select id, action, reason, detail from {{schema}}.audit
           where subject = any(array(select 'replay/' || id from replay union all select 'repair/' || id from repair
                                     union all select 'aggregate ' || $3::text || '/' || nullif($4::text, '')))) a
   where action <> 'erase' and reason <> '(erased)'
), explanation as materialized (
  select kind, subject from {{schema}}.ledger_explanation
   where reason <> '(erased)'
     and (event_id in (select id from known) or subject in (select id from known)
          or (kind, subject) in (select detail ->> 'kind', detail ->> 'subject' from entry where detail ? 'kind'))
), pause as materialized (
  select from {{schema}}.outbox_pause where topic is null and aggregate_type = $3::text and aggregate_id = $4::text and reason <> '(erased)'
), entry_blanked as (
  update {{schema}}.audit
     set reason = '(erased)',
         detail = detail - 'selection' - 'override' || case when jsonb_typeof(detail -> 'differences') = 'array' then jsonb_build_object('differences', (
                    select coalesce(jsonb_agg(d), '[]') from jsonb_array_elements(detail -> 'differences') d where d ->> 'field' not like 'metadata.%'))
                  else '{}' end
   where not $1::boolean and id = any(array(select id from entry))
), replay_blanked as (
  -- The stop reason of a halted replay repeats the reason of its order.
  update {{schema}}.replay r
     set reason = '(erased)', filter = '{}', override = case when override is not null then '(erased)' end,
         stop_reason = coalesce((select substring(r.stop_reason from '^(?:stopped|cancelled) by ') || h.actor || ': (erased)'
                                   from {{schema}}.job_halt h where h.job_id = r.id), r.stop_reason)
   where not $1::boolean and id in (select id from replay) and (reason <> '(erased)' or id in (select job_id from halt))
), repair_blanked as (
  update {{schema}}.ledger_repair set reason = '(erased)' where not $1::boolean and id in (select id from repair) and reason <> '(erased)'
), halt_blanked as (
  update {{schema}}.job_halt set reason = '(erased)' where not $1::boolean and job_id in (select job_id from halt)
), resend_blanked as (
  update {{schema}}.ledger_resend set detail = '(erased)' where not $1::boolean and (repair_id, n) in (select repair_id, n from resend)
), explanation_blanked as (
  update {{schema}}.ledger_explanation set reason = '(erased)' where not $1::boolean and (kind, subject) in (select kind, subject from explanation)
), pause_blanked as (
  update {{schema}}.outbox_pause set reason = '(erased)'
   where not $1::boolean and topic is null and aggregate_type = $3::text and aggregate_id = $4::text
)
select 'audit', count(*) from entry
union all select 'replay', count(*) from replay where reason <> '(erased)'
union all select 'ledger_repair', count(*) from repair where reason <> '(erased)'
union all select 'job_halt', count(*) from halt
union all select 'ledger_resend', count(*) from resend
union all select 'ledger_explanation', count(*) from explanation
union all select 'outbox_pause', count(*) from pause
