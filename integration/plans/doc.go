// Package plans tests that an event reads few rows, whatever the size of the backlog and the age of the statistics.
//
//	go test -tags gate ./integration/plans
package plans
