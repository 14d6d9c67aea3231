-- Finds the inbox rows that still have their headers, and whose message has one of the UUIDs. It reads all such rows, and locks none.
-- $1 UUIDs. Rows: UUID, event_id, consumer; the oldest first. Indexes: inbox_dead_idx, inbox_key_idx, inbox_closed_idx.
select headers ->> 'millrace_uuid', event_id, consumer
  from (select event_id, consumer, created_at, headers from {{schema}}.inbox where state = 'dead'
        union all
        select event_id, consumer, created_at, headers from {{schema}}.inbox where state in ('parked', 'blocked')
        union all
        select event_id, consumer, created_at, headers from {{schema}}.inbox where state in ('discarded', 'superseded')) i
 where headers ->> 'millrace_uuid' = any($1::text[])
 order by created_at, event_id
