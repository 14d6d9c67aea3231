-- Lists the dead, parked and blocked events by descending event_id. A replay or a retry changes an event's state and times, and so its
-- place in each of the indexes, but never its id. One snapshot shows each row in exactly one state.
-- $1 the event_id below which it begins, or '', $2 most rows. Rows: event_id, consumer. Indexes: inbox_dead_idx, inbox_key_idx.
with open as materialized (
  select event_id, consumer from {{schema}}.inbox where state = 'dead'
  union all
  select event_id, consumer from {{schema}}.inbox where state in ('parked', 'blocked')
)
select event_id, consumer from open where $1::text = '' or event_id < $1::text order by event_id desc limit $2::integer
