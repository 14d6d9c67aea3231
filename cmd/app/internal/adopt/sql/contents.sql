-- Counts the kinds of messages among the pending rows and the 10,000 newest rows. $1 the topic in the table's name.
-- One row: rows, envelopes of the forwarder, rows that mention an envelope's destination in any format, poison messages, rows with metadata.
-- A requeued message keeps topic_poisoned, so it counts as poison only in the table of another topic.
-- The statement searches text, because a payload need not be JSON, and the JSON operators refuse an escaped NUL.
select count(*),
       count(*) filter (where body like all (array['%"destination\\_topic"%', '%"uuid"%', '%"payload"%']::bytea[])),
       count(*) filter (where position('destination_topic'::bytea in body) > 0 or position('DestinationTopic'::bytea in body) > 0),
       count(*) filter (where substring(metadata from '"topic_poisoned": ?"([^"]*)"') <> $1::text),
       count(*) filter (where metadata not in ('{}', 'null'))
  from (select {{payload}} as body, m.metadata::text from {{table}} m where {{pending}}
         union all
        (select {{payload}}, m.metadata::text from {{table}} m order by {{age}} desc limit 10000)) m
