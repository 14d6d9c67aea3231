-- Tells reconciliation that records below these offsets need no event in the outbox, as retention does for deleted events.
-- $1 topics, $2 partitions, $3 offsets, $4 whether to raise offsets that are stored already. No rows. Index: outbox_cleaned_pkey.
insert into {{schema}}.outbox_cleaned as c (topic, kafka_partition, judged_below)
select * from unnest($1::text[], $2::integer[], $3::bigint[])
    on conflict (topic, kafka_partition) do update set judged_below = excluded.judged_below, xid = excluded.xid
 where $4::boolean and c.judged_below < excluded.judged_below
