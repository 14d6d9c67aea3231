-- Deletes the old rows in the next page of a topic's log whose events are all gone. The newest row stays while the log is open,
-- because the next row continues its numbers. Its ids become empty, which a cursor passes like any deleted event.
-- $1 topic, $2 the number at which the page starts, $3 events, $4 the cut-off time, $5 whether the log is closed, $6 only count.
-- One row: rows deleted, and where the next page starts, or null after the last old row. Indexes: outbox_log_pkey, outbox_pkey.
with page as materialized (
  select first, events, event_ids, written_until from {{schema}}.outbox_log
   where topic = $1::text and first >= $2::bigint and at < $4::timestamptz
     and first < (select min(first) from {{schema}}.outbox_log where topic = $1::text and first >= $2::bigint) + $3::bigint
), spent as materialized (
  select first, not $5::boolean and first = (select max(first) from {{schema}}.outbox_log where topic = $1::text) as stays
    from page p
   where not exists (select from unnest(p.event_ids) u(id)
                      where exists (select from {{schema}}.outbox o where o.event_id = u.id and o.created_at <= p.written_until offset 0))
), gone as (
  delete from {{schema}}.outbox_log where topic = $1::text and first = any(array(select first from spent where not stays)) and not $6::boolean
), emptied as (
  update {{schema}}.outbox_log set event_ids = array_fill(''::text, array[events])
   where topic = $1::text and first = (select first from spent where stays) and event_ids[1] <> '' and not $6::boolean
)
select (select count(*) from spent where not stays), (select max(first + events) from page)
