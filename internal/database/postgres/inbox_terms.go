package postgres

// This file has the terms for statements that read the inbox. A term is a piece of SQL that Statement puts in place of a name in
// double braces. The terms are not SQL functions, because they also run in the databases of peers, which may lack a migration.

// These conditions tell a handled event from a skipped one. Each reads an inbox row with the alias i.
//
// An event is skipped if its consumer has no route for its type. Its row gets the state 'done', like the row of a handled event,
// because released programs know no other state for it. So 'done' means only that the consumer is finished with the event.
const (
	// tookEffect is {{took_effect}}: a handler has committed for the event.
	tookEffect = `(i.state = 'done' and not {{skipped}})`

	// skipped is {{skipped}}: the row is done, but no handler has run.
	skipped = `(i.skip is not null)`

	// owed is {{owed}}: the event was skipped, but the consumer could handle it now. For example, a deploy has added a handler for the
	// event's type. A skip is owed only while it is open: nobody has refilled or dismissed it.
	owed = `(i.skip is not distinct from 'open' and exists (select from {{schema}}.inbox_process route ` +
		`where ` + routeFitsEvent + ` and ` + routeIsCurrent + ` and not ` + routeIsReplaced + ` offset 0))`

	// routeFitsEvent holds if the process with the alias route handles the event's type, by name or with a handler for all other types.
	routeFitsEvent = `route.consumer = i.consumer and route.topic = i.topic and (route.others or i.unrouted_type = any(route.types))`

	// routeIsCurrent holds if the process was seen within a minute of the consumer's last heartbeat. It does not compare with the
	// present time, so a stopped consumer keeps the routes that it had last.
	routeIsCurrent = `route.seen_at > (select max(seen_at) from {{schema}}.inbox_process where consumer = i.consumer) - interval '1 minute'`

	// routeIsReplaced holds if the process took every type and has stopped, and one that names its types reads the topic now.
	routeIsReplaced = `(route.others and route.stopped and exists (select from {{schema}}.inbox_process later ` +
		`where later.consumer = route.consumer and later.topic = route.topic and not later.others and not later.stopped ` +
		`and later.seen_at > route.seen_at))`
)

// hasStopped is {{has_stopped}}: the process of the row r of inbox_route has said that it reads that topic no more.
const hasStopped = `exists (select from {{schema}}.inbox_process s ` +
	`where s.consumer = r.consumer and s.topic = r.topic and s.process = r.process and s.stopped)`

// running is {{running}}: a process has claimed the parked event of the inbox row i, and has been alive in the last minute. A process
// that has not declared itself counts as alive.
const running = `((i.due_at = i.claimed_until and i.due_at > (select {{schema}}.clock()) and (i.claimed_by is null or i.claimed_by = any(array(` +
	`select process from {{schema}}.inbox_process where seen_at > (select {{schema}}.clock()) - interval '1 minute')))) is true)`

// replayedAt is {{replayed_at}}: the time of the last replay of the inbox row i, or null if the event has never been a dead letter.
// Statements measure the wait of a replayed event from this time, because until then the event waited for a person.
//
// The time comes from the audit. Only if the audit has no row does updated_at serve instead, because each later round changes that column.
// Index: audit_subject_idx.
const replayedAt = `(case when i.deaths > 0 then coalesce((select max(a.at) from {{schema}}.audit a ` +
	`where a.subject = i.consumer || '/' || i.event_id and a.action = 'inbox.replay'), i.updated_at) end)`

// These terms find the result of a replay. Usually the replayed row has the result itself.
//
// The exception is a record that became a dead letter because it could not be decoded. If the replay can decode it, the event gets
// a second row, under its real id. The record's row becomes done, although no handler has run, and points to the event's row.
const (
	// DecodedAs is {{decoded_as}}. It begins that pointer, which is stored in the column stack: "decoded as order-17".
	DecodedAs = "decoded as "

	// replayedRow is {{replayed_row}}: a subquery for the inbox row with the result of the replay_event that has the alias e.
	// Inside it, own is the replayed row, and i is the row with the result. They differ only for a decoded record. Index: inbox_pkey.
	replayedRow = `(select i.consumer, i.event_id, i.topic, i.key_hash, i.state, i.skip, i.error_class, own.replay_id, ` +
		resultDeaths + ` as deaths, ` + resultRounds + ` as rounds ` +
		`from (select * from {{schema}}.inbox where consumer = e.consumer and event_id = e.event_id offset 0) own cross join lateral ` +
		`(select * from {{schema}}.inbox where consumer = e.consumer and event_id = ` + resultID + ` offset 0) i)`

	// resultID is the id that the row own points to, or else its own id.
	resultID = `case when own.state = 'done' and starts_with(own.stack, {{decoded_as}}) ` +
		`then substr(own.stack, length({{decoded_as}}) + 1) else own.event_id end`

	// resultDeaths counts the failure of a decoded event as one more failure of its record. A replay has failed if the column deaths has risen.
	resultDeaths = `own.deaths + (i.event_id <> own.event_id and i.state = 'dead')::integer`

	// resultRounds counts the decoding as one round of the decoded event.
	resultRounds = `i.rounds + (i.event_id <> own.event_id)::integer`
)

// These terms find the rows of messages whose UUID was already the id of another topic's message. header.TopicID makes their ids.
const (
	// UUIDDigits is how many digits of such an id depend on the UUID alone.
	UUIDDigits = 22

	// topicIDs is {{topic_ids}}: the id of the inbox row i is such an id for the UUID e.uuid. Index: inbox_pkey.
	topicIDs      = `i.event_id between ` + topicIDPrefix + ` and ` + topicIDPrefix + ` || '~'`
	topicIDPrefix = `'derived:' || left(encode(sha256(convert_to(e.uuid, 'UTF8')), 'hex'), {{uuid_digits}})`
)
