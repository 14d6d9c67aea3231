-- Lists the consumers that have inbox rows or external calls. The keys of both tables begin with the consumer.
-- Rows: consumer. Indexes: inbox_age_idx, external_effect_pkey.
with recursive caller(consumer) as (
  select min(consumer) from {{schema}}.external_effect
  union all
  select (select min(x.consumer) from {{schema}}.external_effect x where x.consumer > c.consumer) from caller c where c.consumer is not null
)
select consumer from {{schema}}.inbox_topic union select consumer from caller where consumer is not null
