-- Tells where some ids are known. $1 ids, $2 the only consumer, or ''.
-- Rows: id, whether an inbox has it, whether the outbox has it. Indexes: inbox_age_idx, inbox_pkey, outbox_pkey.
with known as materialized (select distinct consumer from {{schema}}.inbox_topic where $2::text in ('', consumer))
select id,
       (select bool_or((select true from {{schema}}.inbox where consumer = k.consumer and event_id = id)) from known k) is true,
       (select true from {{schema}}.outbox where event_id = id) is true
  from unnest($1::text[]) id
