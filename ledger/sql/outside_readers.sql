-- Lists the outside readers that the database remembers.
-- One row: a JSON array of {consumer, topic, witness, forgotten}. Index: retention_consumer_pkey.
select coalesce(json_agg(r order by r.consumer, r.topic), '[]')::text
  from (select consumer, topic, witness, forgotten_at is not null and not returned as forgotten
          from {{schema}}.retention_consumer where witness is not null) r
