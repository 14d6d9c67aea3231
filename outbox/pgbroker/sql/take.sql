-- Takes a cursor, or makes it at the oldest event. While another process has the cursor, this locks and writes nothing. A lease that
-- ends too far ahead was written before the clock was set back, and does not count.
-- Of two processes that take at once, the second finds another owner than its snapshot has, and gives way.
-- An offer to another process is respected for $6 milliseconds after its end, because a wrapped subscriber can take it only then.
-- $1 consumer, $2 topic, $3 owner, $4 lease in milliseconds, $5 owner's name. At most one row: next, the topic's end, anchor.
insert into {{schema}}.inbox_cursor as c (consumer, topic, next, owner, owner_name, lease_until)
select $1::text, $2::text, coalesce((select min(first) from {{schema}}.outbox_log where topic = $2::text), {{schema}}.log_end($2::text)),
       $3::text::uuid, $5::text, t.now + t.lease
  from (select {{schema}}.clock() as now, $4::bigint * interval '1 millisecond' as lease from {{schema}}.require_broker('postgres')) t
 where not exists (select from {{schema}}.inbox_cursor h
                    where h.consumer = $1::text and h.topic = $2::text and h.owner <> $3::text::uuid
                      and h.lease_until <= t.now + 2 * t.lease
                      and h.lease_until >= t.now - case when h.owner_name like 'offered to %' then $6::bigint else 0 end * interval '1 millisecond')
    on conflict (consumer, topic) do update set owner = excluded.owner, owner_name = excluded.owner_name, lease_until = excluded.lease_until
 where c.owner is not distinct from (select h.owner from {{schema}}.inbox_cursor h where h.consumer = $1::text and h.topic = $2::text)
returning c.next, {{schema}}.log_end($2::text), {{schema}}.anchor()
