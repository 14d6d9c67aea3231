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

// each returns the result of f for every run.
func each[T any](runs []T, f func(T) float64) []float64 {
	var all []float64
	for _, r := range runs {
		all = append(all, f(r))
	}
	return all
}
