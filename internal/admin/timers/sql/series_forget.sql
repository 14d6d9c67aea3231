-- Removes a series with an audit row, unless its next instant has changed.
-- $1 topic, $2 event_type, $3 key, $4 next_at, $5 actor, $6 reason. One row: whether it was removed. Index: outbox_series_pkey.
with forgotten as (
  delete from {{schema}}.outbox_series where topic = $1::text and event_type = $2::text and key = $3::text and next_at = $4::timestamptz
  returning topic, event_type, key, next_at
), audited as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $5::text, 'series.forget', 'series ' || event_type, $6::text, to_jsonb(forgotten) from forgotten
)
select exists (select from forgotten)
