package testkit

// FirstCopies returns ids in order, without repetitions. A relay promises the order of first arrivals only: after it loses its
// lease, an event may be on the topic twice.
func FirstCopies(ids []string) []string {
	first, seen := []string{}, map[string]bool{}
	for _, id := range ids {
		if !seen[id] {
			seen[id] = true
			first = append(first, id)
		}
	}
	return first
}
