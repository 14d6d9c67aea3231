package retention

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// remembered is how long a cleaner's policy counts after its last pass. It covers a cleaner that runs once a month.
const remembered = 35 * day

var (
	//go:embed sql/privileges.sql
	privilegesSQL string
	//go:embed sql/cleaner_record.sql
	cleanerRecordSQL string
	//go:embed sql/cleaners.sql
	cleanersSQL string
)

// policy is the part of a Config that decides which rows stay, as retention_cleaner stores it. Ages are in milliseconds.
type policy struct {
	Outbox          int64 `json:"outbox_ms"`
	Inbox           int64 `json:"inbox_ms"`
	InboxDuplicates int64 `json:"inbox_duplicates_ms"`
	Parked          int64 `json:"parked_ms"`
	Audit           int64 `json:"audit_ms"`
	Replays         int64 `json:"replays_ms"`
	ExternalEffects int64 `json:"external_effects_ms"`
	Findings        int64 `json:"findings_ms"`

	Archive     string `json:"archive,omitempty"`
	Referenced  bool   `json:"referenced,omitempty"`
	Committed   bool   `json:"committed,omitempty"`
	Retained    bool   `json:"retained,omitempty"`
	Unlimited   bool   `json:"accept_unlimited_topics,omitempty"`
	OtherBroker bool   `json:"other_broker,omitempty"`
}

func (c Config) policy() (p policy, err error) {
	age := func(d time.Duration) int64 { return max(d.Milliseconds(), min(int64(d), 1)) } // 0 only if it is unset
	p = policy{
		Outbox: age(c.Outbox), Inbox: age(c.Inbox), InboxDuplicates: age(c.InboxDuplicates), Parked: age(c.Parked), Audit: age(c.Audit),
		Replays: age(c.Replays), ExternalEffects: age(c.ExternalEffects), Findings: age(c.Findings),
		Referenced: c.Referenced != nil, Committed: c.Committed != nil, Retained: c.Retained != nil,
		Unlimited: c.AcceptUnlimitedTopics, OtherBroker: c.OtherBroker,
	}
	if c.Archive != "" {
		p.Archive, err = filepath.Abs(c.Archive)
	}
	return p, err
}

// duration converts an age of a policy.
func duration(milliseconds int64) time.Duration {
	if milliseconds >= Forever.Milliseconds() {
		return Forever
	}
	return time.Duration(milliseconds) * time.Millisecond
}

// introduce records the cleaner's policy and measures the pace. It needs no lease, so a cleaner that waits for the lease is known too.
func (p *pass) introduce(ctx context.Context) error {
	if p.config.Yield {
		var tables string
		if err := postgres.QueryRow(ctx, p.db, privilegesSQL, p.config.Schema).Scan(&tables); err != nil {
			return fmt.Errorf("privileges: %w", err)
		}
		if tables != "" {
			return fmt.Errorf("nothing is deleted, because the role lacks the privilege to delete from %s: "+
				`give it the privileges of retention with "millrace migrate grants", or turn upkeep off and run retention elsewhere`, tables)
		}
	}
	settings, err := json.Marshal(p.policy)
	if err != nil {
		return err
	}
	if _, err := postgres.Exec(ctx, p.db, p.query(cleanerRecordSQL), string(settings), p.name, remembered.Milliseconds()); err != nil {
		return fmt.Errorf("record the settings: %w", err)
	}
	if p.policy.Archive != "" { // the database names it from now on, and an erasure is incomplete if it is missing
		if err := os.MkdirAll(p.policy.Archive, 0o700); err != nil {
			return fmt.Errorf("archive: %w", err)
		}
	}
	return p.measure(ctx)
}

// recorded is a row of retention_cleaner.
type recorded struct {
	name string
	policy
}

func (c *Cleaner) cleaners(ctx context.Context) (all []recorded, err error) {
	err = postgres.Each(ctx, c.db, c.query(cleanersSQL), []any{remembered.Milliseconds()}, func(scan postgres.Scan) error {
		var one recorded
		var settings []byte
		if err := scan(&one.name, &settings); err != nil {
			return err
		}
		err := json.Unmarshal(settings, &one.policy)
		all = append(all, one)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("cleaners: %w", err)
	}
	return all, nil
}
