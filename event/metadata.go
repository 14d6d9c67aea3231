package event

// Metadata keys. Each travels as a Kafka header of the same name.
const (
	// IDKey holds the event's unique identity: at most 255 bytes of UTF-8 without control characters. Deduplication,
	// receipts and look-ups use only this key.
	IDKey = "event_id"
	// UUIDKey carries the message's UUID to the consumer when the UUID is not the event_id. Deduplication never uses it.
	// outbox.WithEventIDs and a pipeline's Publisher set it. kafka.Subscriber sets it if its Unmarshaler makes up a random UUID. A
	// value that differs from the message's UUID, as in metadata copied from another message, is not stored.
	UUIDKey = "millrace_uuid"
	// TypeKey names what happened, for example "order.paid".
	TypeKey = "event_type"
	// VersionKey is the version of the payload's schema, a positive integer; absent means 1.
	VersionKey = "event_version"
	// KindKey is KindFact or KindCommand; absent means KindFact.
	KindKey = "event_kind"
	// AggregateTypeKey, AggregateIDKey and AggregateVersionKey name the aggregate and its version after the event. Set all three
	// or none.
	AggregateTypeKey    = "aggregate_type"
	AggregateIDKey      = "aggregate_id"
	AggregateVersionKey = "aggregate_version"
	// PartitionKeyKey holds the Kafka record key. If it is absent, the aggregate id is the key; with neither, the record has no
	// key. An empty value is an empty key, which differs from no key. Give all events of an aggregate the same key, because order
	// is kept for each key.
	PartitionKeyKey = "partition_key"
	// CausationIDKey is the event_id of the event or command that led to this one.
	CausationIDKey = "causation_id"
	// CorrelationIDKey is Watermill's own correlation key.
	CorrelationIDKey = "correlation_id"
	// TenantKey names the tenant the event belongs to.
	TenantKey = "tenant"
	// DeliverAtKey holds the earliest time to send the event, in RFC 3339. Until then, later events of its aggregate do not wait
	// for it.
	// Without this key, the outbox takes the time from the metadata of Watermill's delay component.
	DeliverAtKey = "deliver_at"
	// TimeKey holds the time when the event was written, in RFC 3339 and by the writer's clock. handlers.Event sets it.
	TimeKey = "event_time"
	// OriginalIDKey is set on a dead letter. It holds the event_id of the failed event.
	OriginalIDKey = "original_event_id"
	// CorrectsIDKey is set on an event that an operator has created to replace a faulty one. It holds the event_id of the replaced
	// event.
	CorrectsIDKey = "corrects_event_id"
	// TraceparentKey and TracestateKey hold the W3C trace context. The relay forwards them unchanged. A Tracer sets them.
	TraceparentKey = "traceparent"
	TracestateKey  = "tracestate"
)

// Kinds of events: a fact has happened, a command asks for something to happen.
const (
	KindFact    = "fact"
	KindCommand = "command"
)
