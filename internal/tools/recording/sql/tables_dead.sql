-- Reads dead letters and replayed events. $1 consumers.
-- Rows: consumer, event_id, whether it was replayed. Index: inbox_pkey.
select consumer, event_id, false from {{schema}}.inbox where consumer = any($1::text[]) and state in ('dead', 'superseded', 'discarded')
union all
select detail ->> 'consumer', detail ->> 'event_id', true
  from {{schema}}.audit where action = 'inbox.replay' and detail ->> 'consumer' = any($1::text[])
union all
select consumer, event_id, true from {{schema}}.replay_event where consumer = any($1::text[]) and result in ('released', 'done', 'failed')
