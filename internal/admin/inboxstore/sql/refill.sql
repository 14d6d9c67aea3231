-- Stores events that their consumer never received, after refill_keys.sql. The first event of a new key is parked with a hold, and
-- an event without a key is due. The others are blocked. If the key is new or has refilled events, an event gets a negative sequence. It
-- then sorts by its place, before all deliveries. Otherwise it goes last.
-- $1 consumer, $2 topic, $3 hold in ms, $4 JSON list of refillRow, in the order of their places.
-- Rows: event_id and state of the stored events. Index: inbox_pkey, inbox_key_idx.
insert into {{schema}}.inbox
       (consumer, event_id, state, due_at, attempts, rounds,
        topic, kafka_partition, kafka_offset, record_time, payload_hash, record_key, payload, headers, key_hash, sequence{{handled_before}})
select $1::text, e.id, case when e.first then 'parked' else 'blocked' end,
       case when e.first then (select {{schema}}.clock()) + case when e.key_hash is not null then $3::bigint else 0 end * interval '1 millisecond' end,
       0, -1, -- one extra round, because the event has had no attempt yet
       $2::text, e.partition, e."offset", e.time, decode(e.hash, 'base64'), decode(e.key, 'base64'), decode(e.payload, 'base64'), e.headers,
       decode(e.key_hash, 'base64'),
       case when e.free or (
                 select i.sequence < 0 from {{schema}}.inbox i
                  where i.consumer = $1::text and i.topic = $2::text and i.key_hash = decode(e.key_hash, 'base64') and i.state in ('parked', 'blocked')
                  order by i.sequence limit 1)
            then e.place - 4611686018427387904 else nextval('{{schema}}.inbox_sequence') end{{handled_before}}
  from json_to_recordset($4::text::json) as e(id text, partition integer, "offset" bigint, time timestamptz, hash text, key text, payload text,
                                              headers jsonb, key_hash text, place bigint, free boolean, first boolean, handled_before timestamptz)
    on conflict do nothing
returning event_id, state
