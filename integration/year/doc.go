// Package year plays the life of an installation: seeded histories of what teams do, on PostgreSQL and the built-in broker.
//
// A shop writes two topics and has three consumers. A fourth consumer runs in a peer. An oracle checks three rules:
//
//  1. No effect is missing or doubled while Millrace reports nothing, unless the history holds a deliberate skip or override.
//  2. No event is deleted while a consumer that Millrace could know of needs it.
//  3. Every old row that stays has a reason that an operator is shown, with a command that ends it.
//
// A history that begins with the step "postgres" has PostgreSQL as its broker until the step "switch". Nothing in it damages the log,
// so there a reported loss is a failure too.
//
// A failure prints its seed and a shortened history. To play other seeds, or one history with a log of each step:
//
//	YEARS=40 YEAR_SEED=100 go test -tags gate ./integration/year -run 'TestYears$'
//	YEAR_HISTORY='add mail orders; write orders 4; days 20; upkeep' go test -tags gate ./integration/year -run 'TestYears$' -v
package year
