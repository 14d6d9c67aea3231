// Package incarnations remembers which offsets had expired before a topic was replaced.
//
// A receipt has an offset, but does not say in which topic of that name. A run that meets another one, because the topic was
// recreated or the run was given the wrong broker, could not tell an expired event from a lost one. The proof cannot help, because
// such a run drops it. So each run's plan carries what earlier runs have seen.
package incarnations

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

// Incarnation is a topic under one id, as the last run that met it saw it.
type Incarnation struct {
	Topic  string          `json:"topic"`
	ID     string          `json:"id"`
	Starts map[int32]int64 `json:"starts"` // the first offset of each partition

	Since time.Time `json:"since"` // events from before this time went to another incarnation
	Until time.Time `json:"until"` // that run's watermark
	Ended time.Time `json:"ended"` // when it was done
	Again bool      `json:"again"` // the present run certainly meets this incarnation
}

// run is a row of runs.sql.
type run struct {
	Watermark    time.Time         `json:"watermark"`
	Ended        time.Time         `json:"ended"`
	Incarnations []Incarnation     `json:"lives"` // before the run
	IDs          map[string]string `json:"ids"`
	Partitions   []struct {
		Topic     string `json:"topic"`
		Partition int32  `json:"partition"`
		Start     int64  `json:"start"`
	} `json:"partitions"`
}

// Load returns the incarnations that finished runs have met. ids has the topics that are wanted, with their present ids. The result is not nil.
func Load(ctx context.Context, db postgres.Querier, schema string, ids map[string]string) ([]Incarnation, error) {
	known := map[string][]Incarnation{}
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
	all := []Incarnation{}
	for _, topic := range slices.Sorted(maps.Keys(ids)) {
		for _, incarnation := range known[topic] {
			incarnation.Again = incarnation.ID == ids[topic] && !offsets.Anonymous(incarnation.ID)
			all = append(all, incarnation)
		}
	}
	return all, err
}

func (r run) addTo(known map[string][]Incarnation) {
	if r.Incarnations != nil {
		clear(known)
	}
	for _, incarnation := range r.Incarnations {
		known[incarnation.Topic] = append(known[incarnation.Topic], incarnation)
	}
	starts := map[string]map[int32]int64{}
	for _, p := range r.Partitions {
		if starts[p.Topic] == nil {
			starts[p.Topic] = map[int32]int64{}
		}
		starts[p.Topic][p.Partition] = p.Start
	}
	for topic := range starts {
		known[topic] = meet(known[topic], Incarnation{Topic: topic, ID: r.IDs[topic], Starts: starts[topic], Until: r.Watermark, Ended: r.Ended})
	}
}

// meet puts an incarnation at the end of its topic's incarnations, in place of those that it continues.
func meet(incarnations []Incarnation, now Incarnation) []Incarnation {
	if len(incarnations) > 0 {
		now.Since = incarnations[len(incarnations)-1].Until
	}
	for _, then := range incarnations {
		if now.continues(then) && then.Since.Before(now.Since) {
			now.Since = then.Since
		}
	}
	return append(slices.DeleteFunc(incarnations, now.continues), now)
}

// continues reports whether l is a later state of then. Without ids, only a start that has gone back shows another incarnation.
func (l Incarnation) continues(then Incarnation) bool {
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
