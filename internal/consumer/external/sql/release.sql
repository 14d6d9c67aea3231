-- Ends the lease of a call. The row stays while its event waits for another round. The statement also deletes a few old rows that a
-- discard or a crash has left. The commit does not wait for the disk, because a lease ends by itself too.
-- $1 consumer, $2 event_id, $3 holder. Indexes: inbox_call_pkey, inbox_call_since_idx, inbox_pkey.
with own as materialized (
  select consumer, event_id from {{schema}}.inbox_call
   where consumer = $1::text and event_id = $2::text and (holder = $3::uuid or lease_until <= {{schema}}.clock())
     for update
), old as materialized (
  select consumer, event_id from {{schema}}.inbox_call
   where since < (select {{schema}}.clock()) - interval '2 days' and lease_until < (select {{schema}}.clock()) - interval '1 hour'
   order by since
   limit 10
     for update skip locked
), judged as materialized (
  select c.*, (select state in ('parked', 'blocked') from {{schema}}.inbox i where i.consumer = c.consumer and i.event_id = c.event_id) is true as waits,
         set_config('synchronous_commit', 'off', true)
    from (table own union table old) c
), deleted as (
  delete from {{schema}}.inbox_call c using judged j where c.consumer = j.consumer and c.event_id = j.event_id and not j.waits
)
update {{schema}}.inbox_call c
   set holder = null, lease_until = {{schema}}.clock()
  from judged j
 where c.consumer = j.consumer and c.event_id = j.event_id and j.waits
