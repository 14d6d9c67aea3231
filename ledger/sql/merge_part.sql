-- Follows merge_keys.sql. Within a fault, only findings of the first kind stay open. A missing event also stays open if the
-- findings before it are explained.
, unexplained as (
  select m.key, min(m.rank) as rank
    from keys m
   where not exists (select from {{schema}}.ledger_explanation e
                      where e.kind = m.kind and e.subject = m.subject and coalesce(m.event_id = e.event_id, true) offset 0)
   group by m.key
)
update {{schema}}.ledger_finding f set state = 'part'
 where f.run_id = $1::uuid
   and f.id in (select keys.id from keys join faults t using (key) left join unexplained u using (key)
                 where t.rank < keys.rank and (keys.kind <> 'missing_in_topic' or u.rank < keys.rank))
