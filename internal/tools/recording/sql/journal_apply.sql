-- Writes down an effect and adds its amount to the balance.
-- $1 consumer, $2 event_id, $3 aggregate type, $4 aggregate id, $5 version, $6 amount. No rows. Index: balance_pkey.
with applied as (
  insert into {{schema}}.effect (consumer, event_id, aggregate_type, aggregate_id, version)
  values ($1::text, $2::text, $3::text, $4::text, $5::bigint)
)
insert into {{schema}}.balance as b (consumer, aggregate_type, aggregate_id, amount)
values ($1::text, $3::text, $4::text, $6::bigint)
    on conflict (consumer, aggregate_type, aggregate_id) do update set amount = b.amount + excluded.amount
