-- Finds the events that follow an event in its key. No index has the key, so it reads a limited number of the shard's next events.
-- $1 event_id, $2 an event_id to leave out, $3 the most events to read. Rows: none if the outbox lacks the event. Otherwise the number of
-- such events, the first three ids, and whether it has read to the shard's end. Indexes: outbox_pkey, outbox_shard_position_key.
select count(*) filter (where n.follows), (array_agg(n.event_id order by n.position) filter (where n.follows))[:3], count(n.position) < $3::bigint
  from {{schema}}.outbox o
  left join lateral (
       select position, event_id, topic = o.topic and partition_key = o.partition_key and event_id <> $2::text as follows
         from {{schema}}.outbox
        where shard = o.shard and position > o.position
        order by position
        limit $3::bigint) n on true
 where o.event_id = $1::text
 group by o.event_id
