// Package lives remembers which offsets had expired before a topic was replaced.
//
// A receipt has an offset, but does not say in which topic of that name. A run that meets another one, because the topic was
// recreated or the run was given the wrong broker, could not tell an expired event from a lost one. The proof cannot help, because
// such a run drops it. So each run's plan carries what earlier runs have seen.
package lives

import (
	"context"
	_ "embed"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/offsets"
)

//go:embed sql/runs.sql
var runsSQL string

// Life is a topic under one id, as the last run that met it saw it.
type Life struct {
	Topic  string          `json:"topic"`
	ID     string          `json:"id"`
	Starts map[int32]int64 `json:"starts"` // the first offset of each partition

	Since time.Time `json:"since"` // events from before this time went to another life
	Until time.Time `json:"until"` // that run's watermark
	Ended time.Time `json:"ended"` // when it was done
	Again bool      `json:"again"` // the present run certainly meets this life
}

// run is a row of runs.sql.
type run struct {
	Watermark  time.Time         `json:"watermark"`
	Ended      time.Time         `json:"ended"`
	Lives      []Life            `json:"lives"` // before the run
	IDs        map[string]string `json:"ids"`
	Partitions []struct {
		Topic     string `json:"topic"`
		Partition int32  `json:"partition"`
		Start     int64  `json:"start"`
	} `json:"partitions"`
}

// Load returns the lives that finished runs have met. ids has the topics that are wanted, with their present ids. The result is not nil.
func Load(ctx context.Context, db postgres.Querier, schema string, ids map[string]string) ([]Life, error) {
	known := map[string][]Life{}
	err := postgres.Each(ctx, db, postgres.Statement(runsSQL, schema), nil, func(scan postgres.Scan) error {
		var document []byte
		if err := scan(&document); err != nil {
			return err
		}
		var r run
		if err := json.Unmarshal(document, &r); err != nil {
			return err
		}
		r.addTo(known)
		return nil
	})
	all := []Life{}
	for _, topic := range slices.Sorted(maps.Keys(ids)) {
		for _, life := range known[topic] {
			life.Again = life.ID == ids[topic] && !offsets.Anonymous(life.ID)
			all = append(all, life)
		}
	}
	return all, err
}

func (r run) addTo(known map[string][]Life) {
	if r.Lives != nil {
		clear(known)
	}
	for _, life := range r.Lives {
		known[life.Topic] = append(known[life.Topic], life)
	}
	starts := map[string]map[int32]int64{}
	for _, p := range r.Partitions {
		if starts[p.Topic] == nil {
			starts[p.Topic] = map[int32]int64{}
		}
		starts[p.Topic][p.Partition] = p.Start
	}
	for topic := range starts {
		known[topic] = meet(known[topic], Life{Topic: topic, ID: r.IDs[topic], Starts: starts[topic], Until: r.Watermark, Ended: r.Ended})
	}
}

// meet puts a life at the end of its topic's lives, in place of those that it continues.
func meet(lives []Life, now Life) []Life {
	if len(lives) > 0 {
		now.Since = lives[len(lives)-1].Until
	}
	for _, then := range lives {
		if now.continues(then) && then.Since.Before(now.Since) {
			now.Since = then.Since
		}
	}
	return append(slices.DeleteFunc(lives, now.continues), now)
}

// continues reports whether l is a later state of then. Without ids, only a start that has gone back shows another life.
func (l Life) continues(then Life) bool {
	if !offsets.Anonymous(then.ID) {
		return l.ID == then.ID
	}
	for partition, start := range then.Starts {
		if l.Starts[partition] < start {
			return false
		}
	}
	return true
}
