package main

import (
	"fmt"
	"slices"
)

// queueRatio divides a contender's figures by those of a peer in the same run, so that a machine's changing speed cancels out. Each list
// has one ratio for each run. It is empty if the figure was not measured.
type queueRatio struct {
	Contender        string    `json:"contender"`
	Peer             string    `json:"peer"`
	EventsPerSecond  []float64 `json:"events_per_second"`
	PostgresCPU      []float64 `json:"postgres_cpu"`
	TotalPostgresCPU []float64 `json:"total_postgres_cpu"`
}

// relate pairs each contender with those of its peers that have run. The contenders are in the order of the results.
func (r *queueResults) relate(contenders []queueContender) {
	for i, c := range contenders {
		for _, peer := range r.Results {
			if !slices.Contains(c.peers, peer.Contender) {
				continue
			}
			paired := func(figure func(queueFigures) float64) []float64 {
				return pairedRatios(r.Results[i].Runs, peer.Runs, figure)
			}
			r.Ratios = append(r.Ratios, queueRatio{
				c.name, peer.Contender, paired(queueFigures.rate), paired(queueFigures.addedCPU), paired(queueFigures.totalCPU),
			})
		}
	}
}

func (r queueResults) ratioRows() []string {
	if len(r.Ratios) == 0 {
		return nil
	}
	text := func(all []float64) string {
		if len(all) == 0 {
			return notMeasured
		}
		return spread(all, "%.2f")
	}
	rows := []string{"", "contender\tdivided by, in the same run\tbacklog\tadded CPU\ttotal CPU"}
	for _, one := range r.Ratios {
		rows = append(rows, fmt.Sprintf("%s\t%s\t%s\t%s\t%s", one.Contender, one.Peer, text(one.EventsPerSecond), text(one.PostgresCPU), text(one.TotalPostgresCPU)))
	}
	return rows
}
