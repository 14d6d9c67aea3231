-- Applies explanations to a run's findings. A finding that is already known keeps its id and found_at.
-- An explained record also explains the inbox rows of its event and the gap at its version. After a restore, those appear later than
-- the record's finding, and outlive the record.
-- $1 run_id. Indexes: ledger_history_current_key, ledger_explanation_pkey. The history is read whole only if the run has such findings.
with traces as materialized (
  select distinct t.kind, t.key
    from {{schema}}.ledger_explanation e
    join {{schema}}.ledger_history h on h.kind = e.kind and h.subject = e.subject and coalesce(h.event_id = e.event_id, true)
   cross join lateral (values ('effect_without_event', h.event_id),
                              ('version_gap', h.aggregate_type || '/' || h.aggregate_id || '/' || h.aggregate_version)) t(kind, key)
   where e.kind in ('extra_in_topic', 'second_id')
     and (e.kind, t.kind) <> ('second_id', 'version_gap') -- the outbox had that version, so its gap is a new loss
     and exists (select from {{schema}}.ledger_finding where run_id = $1::uuid and kind in ('effect_without_event', 'version_gap') and state = 'open')
), known as (
  select f.id, h.id as first_id, h.found_at, e.kind is not null or t.kind is not null as explained
    from {{schema}}.ledger_finding f
    left join lateral (select h.id, h.found_at from {{schema}}.ledger_history h
                        where h.end_run is null and h.kind = f.kind and h.subject = f.subject offset 0) h on true
    left join {{schema}}.ledger_explanation e on e.kind = f.kind and e.subject = f.subject
     -- An explanation does not cover another record at the same offset of a recreated topic.
     and coalesce(f.event_id = e.event_id, true)
    left join traces t on t.kind = f.kind and t.key = case f.kind when 'version_gap' then f.subject else f.event_id end
   where f.run_id = $1::uuid and (h.id is not null or e.kind is not null or t.kind is not null)
)
update {{schema}}.ledger_finding f
   set id = coalesce(k.first_id, f.id), found_at = coalesce(k.found_at, f.found_at),
       state = case when k.explained and f.state = 'open' then 'explained' else f.state end
  from known k where f.run_id = $1::uuid and f.id = k.id
