-- Reads the entries in a range of ids, the newest first. The rows that one transaction wrote for one action are one entry.
-- The rows that a replay wrote for its events are left out. Those of older programs name no replay: actor, reason and time show it.
-- $1 lowest and $2 highest id, $3 actor, $4 words of the action ('' matches all), $5 since, $6 until (null = no end), $7 whether each row
-- is an entry, $8 most entries, $9 the id of a row whose entry alone is wanted (0 = all).
-- Rows: id, transaction, time, actor, action, subject, reason, event_id, job id, rows, events that its detail counts.
-- Index: audit_pkey; replay is read, which has one row for each job.
with replays as materialized (
  select actor, reason, min(created_at) as began, max(case when state = 'running' then 'infinity' else updated_at end) as ended
    from {{schema}}.replay group by actor, reason
), folded as (
  select max(a.id) as id, count(*) as n
    from {{schema}}.audit a
    left join replays r on r.actor = a.actor and r.reason = a.reason
   where a.id between $1::bigint and $2::bigint
     and ($3::text = '' or a.actor = $3)
     and ($4::text = '' or strpos('.' || replace(a.action, '_', '.') || '.', '.' || replace($4, '_', '.') || '.') > 0)
     and ($9::bigint = 0 or (a.xid, a.action, a.actor, a.reason) = (select xid, action, actor, reason from {{schema}}.audit where id = $9))
     and a.at between $5::timestamptz and coalesce($6::timestamptz, 'infinity')
     and ($7::boolean or a.action <> 'inbox.replay'
          or not coalesce(a.detail -> 'replay_id' <> 'null', a.at between r.began and r.ended, false))
   group by a.xid, a.action, a.actor, a.reason, case when $7::boolean then a.id end
   order by 1 desc
   limit $8::integer
)
select a.id, a.xid::text, a.at, a.actor, a.action, a.subject, a.reason, coalesce(a.detail ->> 'event_id', ''),
       coalesce(a.detail ->> 'replay_id', a.detail ->> 'repair_id', a.detail ->> 'refill_id', ''), f.n,
       case when jsonb_typeof(a.detail -> 'events') = 'number' then (a.detail -> 'events')::bigint else 0 end
  from folded f join {{schema}}.audit a using (id)
 order by a.id desc
