package postgres

// These terms give the facts by which the ledger works out in which order events were sent. A reconciliation, a repair and a refill
// must agree on that order. See ledger/internal/sending.
const (
	// firstReceipt is {{first_receipt}}: a lateral subquery for the first receipt of the event with the alias p, which has the columns
	// shard and position. It returns no row for an unsent event. Index: outbox_receipt_batch_pkey.
	//
	// Its columns are topic, partition, "offset" and sent_at. topic is null unless an operator has changed the event's destination.
	// partition and "offset" are null if the broker tells none.
	firstReceipt = `(` + allReceipts + oldestOnly + `)`

	// firstVisibleReceipt is {{first_visible_receipt}}: the same, among the receipts that the snapshot $1 sees.
	firstVisibleReceipt = `(` + allReceipts + ` and pg_visible_in_snapshot(b.xid, $1::text::pg_snapshot)` + oldestOnly + `)`

	// allReceipts finds the event in the batches of its bucket. A batch has its receipts in arrays, and a.i is the event's place in them.
	allReceipts = `
  select b.topic, nullif(b.kafka_partitions[a.i], -1) as partition, nullif(b.kafka_offsets[a.i], -1) as "offset", b.sent_at
    from {{schema}}.outbox_receipt_batch b
   cross join lateral (select array_position(b.positions, p.position) as i) a
   where b.shard = p.shard and b.bucket = p.position >> 10 and a.i is not null`

	oldestOnly = ` order by b.id limit 1`

	// dueAt is {{due_at}}: when an event became due, in microseconds since 1970. That is the later of created_at and deliver_at, but no
	// later than sent_at, because an operator can send an event early. It is 0 if sent_at is null. The statement must have exactly one
	// column with each of these three names.
	dueAt = `floor(extract(epoch from least(greatest(created_at, deliver_at, 'epoch'), coalesce(sent_at, 'epoch'))) * 1000000)::bigint`
)
