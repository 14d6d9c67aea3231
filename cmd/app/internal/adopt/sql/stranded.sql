-- Selects the sent events that a consumer has not read, or that wait in its inbox. The values are a row of readers.sql. They are no
-- parameters, because a refusal prints this query. Indexes: outbox_log_pkey, inbox_pkey, inbox_key_idx, outbox_pkey.
-- The state is a subquery, because a join would compute the view for the whole outbox.
select o.* from {{schema}}.outbox o
 where (select state from {{schema}}.outbox_status s where s.event_id = o.event_id) = 'sent'
   and event_id = any(array(
       select id from {{schema}}.outbox_log, unnest(event_ids) with ordinality u(id, n)
        where topic = {{topic}} and first >= {{first}} and first + n > {{cursor}}
          and not exists (select from {{schema}}.inbox where consumer = {{consumer}} and event_id = id offset 0)
        union all
       select event_id from {{schema}}.inbox where consumer = {{consumer}} and topic = {{topic}} and state in ('parked', 'blocked')))
