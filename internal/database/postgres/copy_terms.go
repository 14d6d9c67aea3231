package postgres

// These terms recognise the copies of a failed event in SQL. Package header has the same rules for Go, and explains them.
const (
	// DeadLetterPrefix begins the event_id of each dead-letter record.
	DeadLetterPrefix = "dlq:"

	// deadLetterID is {{dead_letter_id}}: the pattern for LIKE that matches those ids.
	deadLetterID = `'` + DeadLetterPrefix + `%'`

	// IDPrefixLength is {{id_prefix_length}}: the length of a UUID without its last 12 digits.
	IDPrefixLength = 24

	// poison is {{poison}}: header.WasPoisoned holds for the outbox row with the alias o, and it is not back on the topic of its failure.
	poison = `((o.metadata ->> 'topic_poisoned' <> o.topic and o.event_id not like {{dead_letter_id}}) is true)`
)
