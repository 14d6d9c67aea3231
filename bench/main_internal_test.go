package main

import (
	"os"
	"testing"
)

// The test binary also runs as the processes of the contenders.
func TestMain(m *testing.M) {
	runIfChild()
	os.Exit(m.Run())
}
