-- Moves the refilled events of a held key to a free key, where they are due. The last one stays and takes over the hold. The held key
-- is locked. Nothing changes if the hold has ended, or if the other key is in use.
-- $1 consumer, $2 topic, $3 SHA-256 of the held key and $4 of the other, $5 the last place, which internal/admin/inboxstore/sql/refill.sql makes a sequence.
-- No rows. Indexes: inbox_key_idx, inbox_key_pkey, inbox_pkey.
with line as materialized (
  select consumer, event_id, sequence, case when attempts = 0 and claim = 0 and due_at > (select {{schema}}.clock()) then due_at end as held_until
    from {{schema}}.inbox
   where consumer = $1::text and topic = $2::text and key_hash = $3::bytea and state in ('parked', 'blocked')
     and sequence <= $5::bigint - 4611686018427387904
   order by sequence
), ends as materialized (
  select min(sequence) as first, max(sequence) as last, max(held_until) as held_until from line
), opened as (
  insert into {{schema}}.inbox_key (consumer, topic, key_hash)
  select $1::text, $2::text, $4::bytea from ends where first < last and held_until is not null
      on conflict do nothing
  returning 1
)
update {{schema}}.inbox i
   set key_hash = case l.sequence when e.last then $3::bytea else $4::bytea end,
       state = case when l.sequence in (e.first, e.last) then 'parked' else 'blocked' end,
       due_at = case l.sequence when e.first then {{schema}}.clock() when e.last then e.held_until end,
       updated_at = (select {{schema}}.clock())
  from opened, ends e, line l
 where i.consumer = l.consumer and i.event_id = l.event_id and (i.state in ('parked', 'blocked')) is true
