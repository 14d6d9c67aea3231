// Package recording gathers the lab.History of a trial from the trial's own tables, from Millrace's tables and from the topics.
// Like the checker, it uses no code of the product.
//
//	journal, err := recording.NewJournal(recording.JournalConfig{}) // tables for operations, events, effects and balances
//	...
//	history, err := journal.History(ctx, db)
//	history.Records, err = recording.ReadTopics(ctx, options, "orders")
package recording
