package main

import (
	"fmt"
	"slices"
)

// median returns the middle value, or the mean of the two middle values. It returns 0 for an empty list.
func median(all []float64) float64 {
	if len(all) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(all))
	return (sorted[(len(all)-1)/2] + sorted[len(all)/2]) / 2
}

// spread formats the median and the range of a list that is not empty.
func spread(all []float64, verb string) string {
	return fmt.Sprintf(verb+" ("+verb+" to "+verb+")", median(all), slices.Min(all), slices.Max(all))
}

// ratio is a over b, or 0 if there is nothing to compare with.
func ratio(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}

// each returns the result of f for every run.
func each[T any](runs []T, f func(T) float64) []float64 {
	var all []float64
	for _, r := range runs {
		all = append(all, f(r))
	}
	return all
}
