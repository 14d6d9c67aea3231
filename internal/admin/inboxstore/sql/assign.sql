-- Sets the owner of dead, parked or blocked events, with an audit row for each.
-- $1 consumers, $2 event_ids, $3 owner ('' = nobody), $4 actor, $5 reason. Rows: consumer, event_id, state. Index: inbox_pkey.
with mine as materialized (
  select i.consumer, i.event_id, i.state, i.topic, i.owner
    from unnest($1::text[], $2::text[]) u(consumer, event_id)
    join {{schema}}.inbox i on i.consumer = u.consumer and i.event_id = u.event_id
   where i.state in ('dead', 'parked', 'blocked')
   order by i.consumer, i.event_id
     for update of i
), assigned as (
  update {{schema}}.inbox i set owner = nullif($3::text, '')
    from mine
   where i.consumer = mine.consumer and i.event_id = mine.event_id
), audited as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $4::text, 'inbox.assign', consumer || '/' || event_id, $5::text,
         jsonb_build_object('consumer', consumer, 'event_id', event_id, 'topic', topic, 'before', owner, 'owner', $3::text)
    from mine
)
select consumer, event_id, state from mine
