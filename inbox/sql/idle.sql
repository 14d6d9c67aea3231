-- Finds the subscriptions for which claim.sql has no event, and all paused consumers.
-- Arrays, an element a subscription: $1 consumers, $2 topics. Rows: consumer, topic and false; or consumer, '' and true for a pause.
-- Indexes: inbox_due_idx, inbox_pause_pkey.
select s.consumer, s.topic, false
  from unnest($1::text[], $2::text[]) as s(consumer, topic)
  left join {{schema}}.inbox_pause p on p.consumer = s.consumer
 where not exists (select from {{schema}}.inbox i
                    where i.consumer = s.consumer and i.topic = s.topic and i.state = 'parked' and i.due_at <= (select {{schema}}.clock())
                      and (p.since is null or i.replays > 0 and i.rounds = 0 and i.updated_at >= p.since)
                   offset 0)
union all
select consumer, '', true from {{schema}}.inbox_pause
