-- One row: microseconds until the relay or a consumer has work. At most 0 = there is work, null = no event waits for a time.
-- The second column says whether the relay has work now.
-- It is one statement, so it sees either a parked event or the events that its handler has written.
select ceil(extract(epoch from min(at) - {{schema}}.clock()) * 1e6)::bigint,
       (min(at) filter (where for_relay) <= {{schema}}.clock()) is true
  from (select coalesce(due_at, created_at), true
          from {{schema}}.outbox_status
         where state in ('pending', 'claimed', 'scheduled', 'retrying')
        union all
        select coalesce(retry_at, due_at), true from {{schema}}.outbox_timer
        union all
        select coalesce(r.updated_at, i.due_at), false
          from {{schema}}.inbox i
          left join millracetest.round r using (consumer, event_id, updated_at)
         where i.state = 'parked') work(at, for_relay)
