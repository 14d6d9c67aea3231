package postgres

// These terms give the facts by which the ledger works out in which order events were sent. A reconciliation, a repair and a refill
// must agree on that order. See internal/reconciliation/sending.
const (
	// firstReceipt is {{first_receipt}}: a lateral subquery for the first receipt of the event with the alias p, which has the columns
	// shard and position. It returns no row for an unsent event. Index: outbox_receipt_batch_pkey.
	//
	// Its columns are topic, partition, "offset" and sent_at. topic is null unless an operator has changed the event's destination.
	// partition and "offset" are null if the broker tells none.
	firstReceipt = `(
  select b.topic, nullif(b.kafka_partitions[a.i], -1) as partition, nullif(b.kafka_offsets[a.i], -1) as "offset", b.sent_at
    from {{schema}}.outbox_receipt_batch b
   cross join lateral (select array_position(b.positions, p.position) as i) a
   where b.shard = p.shard and b.bucket = p.position >> 10 and a.i is not null
   order by b.id limit 1)`

	// pageReceipts is {{page_receipts}}: a subquery for all receipts of the events in the table page, which has the columns shard and
	// position. It may also return receipts of events between them. It reads each bucket once, whereas {{first_receipt}} reads up to
	// 1024 rows for each event. Join it with NoNestedLoop. Index: outbox_receipt_batch_pkey.
	//
	// Its columns are shard, position, those of {{first_receipt}}, xid and id. An event's first receipt has the lowest id.
	pageReceipts = `(
  select k.shard, b.position, b.topic, nullif(b.partition, -1) as partition, nullif(b."offset", -1) as "offset", b.sent_at, b.xid, b.id
    from (select shard, position >> 10 as bucket, min(position) as first, max(position) as last from page group by 1, 2) k
   cross join lateral (
         select id, xid, topic, sent_at, unnest(positions) as position, unnest(kafka_partitions) as partition, unnest(kafka_offsets) as "offset"
           from {{schema}}.outbox_receipt_batch
          where shard = k.shard and bucket = k.bucket and k.first <= any(positions) and k.last >= any(positions) offset 0) b
   where b.position between k.first and k.last)`

	// dueAt is {{due_at}}: when an event became due, in microseconds since 1970. That is the later of created_at and deliver_at, but no
	// later than sent_at, because an operator can send an event early. It is 0 if sent_at is null. The statement must have exactly one
	// column with each of these three names.
	dueAt = `floor(extract(epoch from least(greatest(created_at, deliver_at, 'epoch'), coalesce(sent_at, 'epoch'))) * 1000000)::bigint`
)
