-- Records the outcome of a step and returns it. If an outcome is already recorded, that outcome is kept and returned. The outcome for
-- an erased event has no content. erased() runs before the row is locked, because an erasure takes the two locks in that order.
-- $1 consumer, $2 event_id, $3 step, $4 outcome or null. Rows: 1, whether the event is erased, the outcome, and whether that is null;
-- none if the step has not begun. Index: external_effect_pkey.
with event as materialized (
  select exists (select from {{schema}}.erased(array[$2::text])) as erased
)
update {{schema}}.external_effect e
   set state   = 'done',
       outcome = case when event.erased then null when e.state = 'done' then e.outcome else $4::bytea end,
       done_at = coalesce(e.done_at, {{schema}}.clock())
  from event
 where e.consumer = $1::text and e.event_id = $2::text and e.step = $3::text
returning event.erased, e.outcome, e.outcome is null
