-- Counts the events of a replay that have a call whose outcome is unknown. Parameters: see replay_pick.sql, which comes first.
-- One row: events. Index: external_effect_pkey.
select count(*)
  from picked p
 where p.refusal is null and exists (
       select from {{schema}}.external_effect e
        where e.consumer = p.consumer and e.event_id = p.event_id and (e.state = 'begun') is true offset 0)
