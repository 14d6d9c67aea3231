-- Records the outcome of a step and returns it. If an outcome is already recorded, that outcome is kept and returned. The outcome for
-- an erased event has no content. erased() runs before the row is locked, because an erasure takes the two locks in that order.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 event_id, $5 step, $6 outcome or null.
-- One row: whether the event is erased, the outcome, and whether that is null. There is none if the step has not begun, or above read
-- committed. Index: external_effect_pkey.
with limits as materialized (
  select {{limits}}
), event as materialized (
  select (select count(*) > 0 from {{schema}}.erased(array[$4::text])) as erased
    from limits
   where current_setting('transaction_isolation') = 'read committed'
)
update {{schema}}.external_effect e
   set state   = 'done',
       outcome = case when event.erased then null when e.state = 'done' then e.outcome else $6::bytea end,
       done_at = coalesce(e.done_at, {{schema}}.clock())
  from event
 where e.consumer = $3::text and e.event_id = $4::text and e.step = $5::text
returning event.erased, e.outcome, e.outcome is null
