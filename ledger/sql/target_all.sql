-- A page of the aggregates of a type.
-- $1 aggregate type, $2 aggregate id after which the page starts, $3 aggregates.
-- One row: a JSON array of ids, in order. Index: outbox_aggregate_version_key.
select coalesce(json_agg(aggregate_id order by aggregate_id), '[]')::text
  from (select distinct o.aggregate_id from {{schema}}.outbox o
         where o.aggregate_type = $1::text and o.aggregate_id > $2::text order by o.aggregate_id limit $3::integer) ids
