// Package plans tests that statements on the inbox read few rows, even if the planner's statistics are out of date.
//
//	go test -tags gate ./integration/plans
package plans
