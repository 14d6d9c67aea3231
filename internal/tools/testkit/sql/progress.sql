-- How far the events of a test's database have come. It scans outbox and inbox.
-- One row: the number of receipts and finished inbox rows, and a line for each group of missing events, with the first ten ids.
with finished as (
  select consumer, topic, event_id from millrace.inbox where state not in ('parked', 'blocked')
), expected as (
  select c.consumer, o.topic, o.event_id from millrace.outbox o join (select distinct consumer, topic from millrace.inbox) c using (topic)
  union
  select consumer, topic, event_id from millrace.inbox
), missing as (
  select state || ' in the outbox' as place, event_id from millrace.outbox_status where state <> 'sent'
  union all
  select 'not finished by ' || consumer, event_id from (table expected except table finished) e
), lines as (
  select format('%s %s: %s', count(*), place, array_to_string((array_agg(event_id order by event_id))[:10], ' ')) as line
    from missing group by place
)
select (select count(*) from millrace.outbox_receipt) + (select count(*) from finished),
       format(E'%s events in the outbox, %s finished in the inbox\n%s', (select count(*) from millrace.outbox),
              (select count(*) from finished), (select string_agg(line, E'\n' order by line) from lines))
