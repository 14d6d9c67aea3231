package privilege

// Mark is the privilege on a column by which a migration recognises the roles of a purpose, also if their grants are written by hand.
// No mark is on a function, because a dump without privileges lets every role call those.
type Mark struct{ Purpose, Privilege, Table, Column string }

// Marks has the mark of each purpose. Only a purpose that does the same work shares one: an operator also writes, and reads what a
// peer reads.
var Marks = []Mark{
	{"writer", "INSERT", "outbox", "payload"},
	{"relay", "UPDATE", "outbox_shard", "claim_id"},
	{"consumer", "UPDATE", "inbox", "claim"},
	{"operator", "UPDATE", "inbox", "owner"},
	{"retention", "DELETE", "outbox", "payload"},
	{"reconcile", "INSERT", "ledger_run", "state"},
	{"erasure", "UPDATE", "outbox", "payload"},
	{"peer", "SELECT", "external_unknown", "event_id"},
}
