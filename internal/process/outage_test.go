package process_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/process/outage"
)

func TestOutageHasOneBeginningGrowingRemindersAndOneEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log outage.Log
		logger, lines := watermill.NewCaptureLogger(), outage.Lines{Begins: "away", Lasts: "still away", Ends: "back"}
		log.Note(logger, lines, nil)
		for n := range 200 {
			log.Note(logger, lines, fmt.Errorf("from port %d", n))
			<-time.After(time.Minute)
		}
		log.Note(logger, lines, nil)
		log.Note(logger, lines, nil)
		log.Note(logger, lines, errors.New("again"))

		var got []string
		for _, line := range logger.Captured()[watermill.ErrorLogLevel] {
			got = append(got, fmt.Sprint(line.Msg, " ", line.Fields["failing_for"]))
		}
		require.Equal(t, []string{
			"away <nil>", "still away 1m0s", "still away 3m0s", "still away 7m0s", "still away 15m0s", "still away 31m0s",
			"still away 1h3m0s", "still away 2h3m0s", "still away 3h3m0s", "away <nil>",
		}, got)
		ends := logger.Captured()[watermill.InfoLogLevel]
		require.Len(t, ends, 1)
		require.Equal(t, "3h20m0s", ends[0].Fields["failed_for"])
	})
}

func TestAFloodAdmitsTenLinesAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var flood outage.Flood
		for range 2 {
			for range 10 {
				require.True(t, flood.Admits())
			}
			<-time.After(time.Minute - time.Second)
			require.False(t, flood.Admits())
			<-time.After(time.Second)
		}
	})
}
