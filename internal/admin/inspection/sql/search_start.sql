-- Lists the ids that start with a text, in the outbox and in each consumer's inbox.
-- $1 text, $2 most ids. Rows: event_id, in order. Indexes: outbox_pkey, inbox_pkey.
select event_id
  from ((select event_id from {{schema}}.outbox where event_id >= $1::text order by event_id limit $2::integer)
        union
        select i.event_id
          from (select distinct consumer from {{schema}}.inbox_topic) k
         cross join lateral (
               select event_id from {{schema}}.inbox where consumer = k.consumer and event_id >= $1 order by event_id limit $2) i) following
 where starts_with(event_id, $1)
 order by event_id limit $2
