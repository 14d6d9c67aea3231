package inboxstore

import (
	"database/sql"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/inbox"
)

// Store has the operations on one inbox. It is safe for concurrent use.
type Store struct {
	*inbox.Store // the engine, which stores refilled events and releases keys

	db     *sql.DB
	schema string
}

// Config says where the inbox is.
type Config struct {
	// Schema is the schema of the tables. The default is "millrace".
	Schema string
}

// NewStore returns a Store that uses db and never closes it. NewStore itself does not contact the database.
func NewStore(db *sql.DB, config Config) (*Store, error) {
	engine, err := inbox.NewStore(db, inbox.Config{Schema: config.Schema})
	if err != nil {
		return nil, err
	}
	return On(engine), nil
}

// On returns the operations on the inbox of an engine.
func On(engine *inbox.Store) *Store {
	return &Store{Store: engine, db: engine.DB(), schema: engine.Schema()}
}

// The engine has these, because a program can show and replay one event.
type (
	DeadLetter = inbox.DeadLetter
	Ref        = inbox.Ref
	Cursor     = inbox.Cursor
	By         = inbox.By
)

// See the engine.
var (
	ErrNotFound = inbox.ErrNotFound
	ErrNotDead  = inbox.ErrNotDead
	ValidateBy  = inbox.ValidateBy
)

// DefaultDedupWindow is the engine's.
const DefaultDedupWindow = inbox.DefaultDedupWindow

// Package admin passes these on to its callers.
type (
	Filter            = admintype.Filter
	Selection         = admintype.Selection
	ErrorCount        = admintype.ErrorCount
	ReplayJob         = admintype.ReplayJob
	ReplayEvent       = admintype.ReplayEvent
	ReplayPart        = admintype.ReplayPart
	OvertakenEvent    = admintype.OvertakenEvent
	Corrected         = admintype.Corrected
	PayloadDiff       = admintype.PayloadDiff
	PayloadDifference = admintype.PayloadDifference
	Change            = admintype.InboxChange
)

// See package admintype.
const (
	MaxPage      = admintype.MaxPage
	MaxSelection = admintype.MaxSelection
	StateWaiting = admintype.StateWaiting
)
