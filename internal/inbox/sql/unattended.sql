-- Tells a process that does not read a topic whether its parked events are left alone. A reader renews its claims while their events
-- wait for the permit, and orphans.sql ends the claims of a silent process. It may read all parked events of the topic that are not due.
-- $1 consumer, $2 topic, $3 the caller's process.
-- One row: the earliest due_at of the events that claim.sql has, or null; whether another process has a claim. A time before 1970
-- becomes 'epoch'. Indexes: inbox_due_idx, inbox_pause_pkey.
select case when due.at < 'epoch' then 'epoch' else due.at end,
       (select due_at from {{schema}}.inbox
         where consumer = $1::text and topic = $2::text and state = 'parked' and due_at > (select {{schema}}.clock())
           and due_at = claimed_until and claimed_by is distinct from $3::uuid
         order by due_at limit 1) is not null
  from {{schema}}.first_due($1::text, $2::text, '-infinity', {{schema}}.clock(),
         (select since from {{schema}}.inbox_pause where consumer = $1::text)) as due(at)
