package postgres

// The row of a skipped event has the state 'done', because released programs know no other. So that state alone means only that the
// consumer is finished with the event. A statement that means more uses one of these conditions on an inbox row with the alias i.
// They are not SQL functions, because they also run in the databases of peers, which may have older tables.
const (
	// tookEffect is {{took_effect}}: a handler has committed for the event.
	tookEffect = `(i.state = 'done' and not {{skipped}})`

	// skipped is {{skipped}}: the row is done, but no handler has run.
	skipped = `(i.skip is not null)`

	// owed is {{owed}}: nobody has refilled or dismissed the skip, and its type has a route now. A route counts if its process was
	// seen within a minute of the consumer's last heartbeat, so the answer also holds for a stopped consumer.
	owed = `(i.skip is not distinct from 'open' and exists (select from {{schema}}.inbox_process route ` +
		`where route.consumer = i.consumer and route.topic = i.topic and (route.others or i.unrouted_type = any(route.types)) ` +
		`and route.seen_at > (select max(seen_at) from {{schema}}.inbox_process where consumer = i.consumer) - interval '1 minute' offset 0))`
)

// replayedAt is {{replayed_at}}: when the inbox row i was last replayed, or null if it has never been dead. A dead letter had waited
// for a person, so its wait counts from then. Each round changes updated_at, so that column serves only if the audit has no row.
// Index: audit_subject_idx.
const replayedAt = `(case when i.deaths > 0 then coalesce((select max(a.at) from {{schema}}.audit a ` +
	`where a.subject = i.consumer || '/' || i.event_id and a.action = 'inbox.replay'), i.updated_at) end)`

// A replay can turn an undecodable record into an event with a row of its own. The record's row is then done, although no handler has run.
const (
	// DecodedAs is {{decoded_as}}. In the column stack of the record's row, it stands before the id of the event's row.
	DecodedAs = "decoded as "

	// replayedRow is {{replayed_row}}: a subquery for the inbox row that has the result of the replay_event with the alias e. For a decoded
	// record, that is its event's row, with deaths and rounds counted as if the replay had released that one. Index: inbox_pkey.
	replayedRow = `(select i.consumer, i.event_id, i.topic, i.key_hash, i.state, i.skip, i.error_class, own.replay_id, ` +
		`own.deaths + (i.event_id <> own.event_id and i.state = 'dead')::integer as deaths, i.rounds + (i.event_id <> own.event_id)::integer as rounds ` +
		`from (select * from {{schema}}.inbox where consumer = e.consumer and event_id = e.event_id offset 0) own cross join lateral ` +
		`(select * from {{schema}}.inbox where consumer = e.consumer and event_id = case when own.state = 'done' and starts_with(own.stack, {{decoded_as}}) ` +
		`then substr(own.stack, length({{decoded_as}}) + 1) else own.event_id end offset 0) i)`
)
