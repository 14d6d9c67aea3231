package main

import (
	"fmt"
	"slices"

	"github.com/millrace-go/millrace/internal/tools/measure"
)

// spread formats the median and the range of a list that is not empty.
func spread(all []float64, verb string) string {
	return fmt.Sprintf(verb+" ("+verb+" to "+verb+")", measure.Median(all), slices.Min(all), slices.Max(all))
}

// ratio is a over b, or 0 if there is nothing to compare with.
func ratio(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}

// pairedRatios divides a figure by the peer's in each run in which the peer has that figure.
func pairedRatios[T any](own, peer []T, figure func(T) float64) (all []float64) {
	for run := range own {
		if theirs := figure(peer[run]); theirs > 0 {
			all = append(all, figure(own[run])/theirs)
		}
	}
	return all
}

// each returns the result of f for every run.
func each[T any](runs []T, f func(T) float64) []float64 {
	var all []float64
	for _, r := range runs {
		all = append(all, f(r))
	}
	return all
}
