-- Writes {events} events, ten for each aggregate, each with a transaction id of its own. The first 300 are due for deletion.
insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version, event_type, partition_key, payload, created_at, xid)
select lpad(n::text, 36, '0'), (array['orders', 'payments'])[n % 2 + 1], 'account', id, n / ({events} / 10) + 1,
       case when n / 2 % 10 = 0 then 'closed' else 'changed' end, id, convert_to(format('{"Account":"%s","Text":"%s"}', id, repeat(id, 7)), 'UTF8'),
       now() - case when n < 300 then interval '15 days' else interval '335 hours' * (1 - n::float8 / {events}) + interval '5 minutes' end, (1000 + n)::text::xid8
  from generate_series(0, {events} - 1) n, md5((n % ({events} / 10))::text) id;
insert into millrace.aggregate_version select aggregate_type, aggregate_id, max(aggregate_version) from millrace.outbox group by 1, 2;
