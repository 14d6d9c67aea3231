//go:build !linux

package dev

// adoptOrphans does nothing. Outside Linux containers, the init process reaps orphans.
func adoptOrphans() {}
