package measure

import "slices"

// Median returns the middle value, or the mean of the two middle values. It returns 0 for an empty list.
func Median[T ~int | ~int64 | ~float64](all []T) float64 {
	if len(all) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(all))
	return float64(sorted[(len(all)-1)/2]+sorted[len(all)/2]) / 2
}
