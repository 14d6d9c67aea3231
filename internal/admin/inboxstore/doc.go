// Package inboxstore is what an operator does with the inbox: list, replay, correct, discard, refill and pause.
//
// It has the statements and their transactions. Package admin makes previews and changes of them. It builds on the
// engine, internal/inbox, whose package comment defines the terms. The engine does not know this package.
//
//	store, err := inboxstore.NewStore(db, inboxstore.Config{})
//	dead, err := store.List(ctx, admintype.Filter{Consumer: "billing"})
//
// Begin with dead_letters.go. replay.go explains replays, and refill.go explains refills. The longer statements are in sql/.
package inboxstore
