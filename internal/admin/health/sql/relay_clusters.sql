-- Lists the Kafka clusters of the live relays.
-- No parameters. Rows: a cluster's id with the name of one of its relays, as text.
select format('%s (relay %s)', cluster_id, min(name))
  from {{schema}}.outbox_relay
 where lease_until > {{schema}}.clock() and cluster_id <> ''
 group by cluster_id
 order by cluster_id
