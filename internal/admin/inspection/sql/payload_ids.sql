-- Tells which of the given events have the wanted bytes, in the outbox or in a consumer's copy. $1 event_ids. Rows: event_id.
-- Indexes: outbox_pkey, inbox_age_idx, inbox_pkey.
with known as materialized (select distinct consumer from {{schema}}.inbox_topic)
select id from unnest($1::text[]) id
 where (select {{has_text payload}} from {{schema}}.outbox where event_id = id)
    or (select bool_or((select {{has_text payload}} from {{schema}}.inbox where consumer = k.consumer and event_id = id)) from known k)
