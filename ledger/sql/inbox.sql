-- Follows inbox_all.sql, inbox_new.sql or inbox_flagged.sql. Finds rows of the outbox's topics whose event is not in the outbox. The
-- offset shows whether retention deleted the event. Once retention has deleted any event, rows without an offset cannot be checked.
-- $1 snapshot, $2 topics of the outbox.
-- One row: JSON {rows, place, findings}; place is null after the last page. Indexes: of each row outbox_pkey. For a derived id without
-- an offset inbox_pkey, and once the range of outbox_pkey that has the poison messages (header.CopyPrefix).
), alone as materialized (
  select * from page
   where page.topic = any($2::text[]) and not exists (select from {{schema}}.outbox o where o.event_id = page.event_id offset 0)
), lost as (
  select * from alone page
   where pg_visible_in_snapshot(page.xid, (select $1::text::pg_snapshot))
     -- A further delivery of a poison message has a row with a derived id. Without an offset, only its payload leads to the message.
     and case when page.kafka_offset is null and page.event_id like 'derived:%'
              then (page.topic, (select i.payload_hash from {{schema}}.inbox i where i.consumer = page.consumer and i.event_id = page.event_id))
                   in (select t.topic, sha256(coalesce(o.payload, ''))
                         from {{schema}}.outbox o cross join lateral (values (o.topic), (o.metadata ->> 'topic_poisoned')) t(topic)
                        where o.event_id >= 'dead' and o.event_id < 'deae' and o.metadata ->> 'topic_poisoned' is not null) end is not true
     and (not case when page.kafka_partition is null or page.kafka_offset is null
                   then exists (select from {{schema}}.ledger_control c where c.cleaned_until is not null)
                   else exists (select from {{schema}}.outbox_cleaned c
                                 where c.topic = page.topic and c.kafka_partition = page.kafka_partition
                                   and page.kafka_offset < greatest(c.judged_below, c.judged_ever)) end
          -- A finding stays, even if retention has since deleted the events around it.
          or exists (select from {{schema}}.ledger_current f
                      where f.kind = 'effect_without_event' and f.state <> 'part' and f.subject = page.consumer || '/' || page.event_id offset 0))
)
select json_build_object(
         'rows', (select count(*) from page), 'place', (select to_json(place) from place),
         'findings', (select json_agg(json_build_object(
             'kind', 'effect_without_event', 'subject', consumer || '/' || event_id, 'consumer', consumer, 'event_id', event_id, 'topic', topic,
             'partition', kafka_partition, 'offset', kafka_offset, 'detail', 'the inbox has an event that is not in the outbox, as ' || state)) from lost))::text
