//go:build gate && full

package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTwoThousandPaymentsRaceWithTheirTimeoutsAndKills(t *testing.T) {
	inTime := race(t, 2000, 20)
	require.Positive(t, inTime)
	require.Less(t, inTime, 2000)
}
