-- Lists the Kafka topics whose events the outbox lacks. One of a consumer's newest rows shows that. If a consumer has no row yet, it is
-- enough that no relay has sent to the topic. $1 the only topic, or ''. Rows: topic, in order. Indexes: inbox_age_idx, outbox_pkey.
select topic
  from (select k.topic
          from {{schema}}.inbox_topic k
         where ($1::text = '' or k.topic = $1)
           and (select true
                  from (select event_id, kafka_partition from {{schema}}.inbox
                         where consumer = k.consumer and topic = k.topic
                         order by date_trunc('second', updated_at at time zone 'UTC') desc limit 500) i
                 where i.kafka_partition is not null and (select o.topic from {{schema}}.outbox o where o.event_id = i.event_id) is distinct from k.topic
                 limit 1)
         union
        select topic
          from (select consumer, topic from {{schema}}.inbox_offset except select consumer, topic from {{schema}}.inbox_topic) unhandled
         where ($1::text = '' or topic = $1) and topic not in (select topic from {{schema}}.outbox_topic)
           and topic not in (select topic from {{schema}}.inbox_topic)) topics
 where {{schema}}.broker() is distinct from 'postgres'
 order by topic
