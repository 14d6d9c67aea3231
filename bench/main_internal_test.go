package main

import (
	"os"
	"testing"
)

// The test binary runs as a relay if stockMarker is set.
func TestMain(m *testing.M) {
	if settings, is := os.LookupEnv(stockMarker); is {
		os.Exit(runStock(settings))
	}
	os.Exit(m.Run())
}
