-- Withdraws the sent events that a consumer had not finished at the table's last rollback. That rollback has refused until an operator
-- gave them to the old code, and forgot the consumer or retired the topic. An event that was sent after that step stays, because nobody
-- has copied it. So does an event whose copy is still pending, because the import takes that copy for a duplicate.
-- In the log, an id becomes empty, which a cursor passes. In the inbox, a waiting event is discarded, and the sweep releases its key.
-- $1 rules, $2 topics, $3 the action of a rollback, $4 the table, $5 actor. One row: the events.
-- Indexes: audit_subject_idx, outbox_log_pkey, inbox_key_idx.
with returned as materialized (
  -- A rollback without topics has checked them all.
  select t.topic, a.at
    from (select at, detail -> 'topics' as topics from {{schema}}.audit where action = $3::text and subject = $4::text order by id desc limit 1) a,
         unnest($2::text[]) t(topic)
   where a.topics = 'null' or a.topics ? t.topic
), forgotten as materialized (
  select k.consumer, r.topic, least(r.at, k.waived_until) as at
    from returned r join {{schema}}.inbox_consumer k using (topic) where k.waived_until is not null and k.witness is null
), pending as materialized (
  select e.id from {{table}} m
   cross join lateral {{schema}}.adopt_read(m.uuid::text, {{payload}}, m.metadata::text, $1::text::jsonb) e
   where {{pending}} and e.id is not null
), unread as materialized (
  -- A retired topic can have a consumer that has never started.
  select l.topic, l.first, l.event_ids, min(b.next) as next
    from (select topic, least(at, retired_at) as at, 0 as next from returned join {{schema}}.retention_topic using (topic)
           union all
          select topic, at, coalesce(next, 0) from forgotten left join {{schema}}.inbox_cursor using (consumer, topic)) b
    join {{schema}}.outbox_log l on l.topic = b.topic and l.first + l.events > b.next and l.at < b.at
   group by l.topic, l.first
), logged as materialized (
  select u.topic, u.first, e.id, e.n, u.first + e.n > u.next and e.id <> '' and e.id not in (table pending) as withdrawn
    from unread u
   cross join lateral unnest(u.event_ids) with ordinality e(id, n)
), emptied as (
  update {{schema}}.outbox_log l set event_ids = e.ids
    from (select topic, first, array_agg(case when withdrawn then '' else id end order by n) as ids
            from logged group by topic, first having bool_or(withdrawn)) e
   where (l.topic, l.first) = (e.topic, e.first)
), discarded as (
  update {{schema}}.inbox i set state = 'discarded', due_at = null, updated_at = {{schema}}.clock()
    from forgotten f
   where (i.consumer, i.topic) = (f.consumer, f.topic) and i.state in ('parked', 'blocked') and i.updated_at < f.at
     and i.event_id not in (table pending)
  returning i.consumer, i.event_id, i.topic
), audited as (
  insert into {{schema}}.audit (actor, action, subject, reason, detail)
  select $5::text, 'inbox.discard', consumer || '/' || event_id, 'a rollback has left it to the old code',
         jsonb_build_object('consumer', consumer, 'event_id', event_id, 'topic', topic)
    from discarded
)
select count(*) from (select id from logged where withdrawn union select event_id from discarded) e
