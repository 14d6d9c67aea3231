-- Lists the first 100 topics that relays have sent to. No parameters. Rows: topic, confirmed partitions. Index: outbox_topic_pkey.
select topic, partitions from {{schema}}.outbox_topic order by topic limit 100
