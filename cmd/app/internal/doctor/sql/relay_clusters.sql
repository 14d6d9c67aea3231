-- Lists the Kafka clusters of the live relays. It also works before migration 51 adds their column.
-- No parameters. Rows: a cluster's id with the name of one of its relays, as text.
select format('%s (relay %s)', cluster_id, min(name))
  from (select name, to_json(r) ->> 'cluster_id' as cluster_id from {{schema}}.outbox_relay r where lease_until > {{schema}}.clock()) live
 where cluster_id <> ''
 group by cluster_id
 order by cluster_id
