package inbox

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHowLongEventsWaitForTheirBatch(t *testing.T) {
	const wait = time.Second
	for name, c := range map[string]struct {
		load load
		want time.Duration
	}{
		"an idle Batch":                       {load{waiting: 1}, 0},
		"the third transaction":               {load{waiting: 1, running: 2, sharing: 120, quick: true}, 0},
		"a full batch":                        {load{waiting: 60, running: 15, sharing: 900, quick: true}, 0},
		"a full batch beyond the width":       {load{waiting: 60, running: 16, sharing: 32}, untilOneEnds},
		"a full batch beside single events":   {load{waiting: 60, running: 2, sharing: 4, single: 14}, 0},
		"a few events beside single events":   {load{waiting: 2, running: 2, sharing: 4, single: 14}, busyWait},
		"three batches beside single events":  {load{waiting: 60, running: 3, sharing: 6, single: 13}, untilOneEnds},
		"an even share":                       {load{waiting: 30, running: 15, sharing: 450}, 0},
		"less than an even share":             {load{waiting: 29, running: 15, sharing: 450}, untilOneEnds},
		"an even share of quick effects":      {load{waiting: 30, running: 15, sharing: 450, quick: true}, fillWait},
		"less than a share of quick effects":  {load{waiting: 29, running: 15, sharing: 450, quick: true}, untilOneEnds},
		"quick effects beside single events":  {load{waiting: 1, single: 3, quick: true}, busyWait},
		"the third event of a burst":          {load{waiting: 1, single: 2, burst: 10}, 0},
		"the fourth event of a burst":         {load{waiting: 1, single: 3, burst: 10}, burstWait},
		"enough work of a burst":              {load{waiting: 10, single: 3, burst: 10}, 0},
		"the fourth key of a backlog":         {load{waiting: 1, single: 3}, 0},
		"a Wait, even if the Batch is idle":   {load{waiting: 59, wait: wait}, wait},
		"a Wait ends with a full batch":       {load{waiting: 60, running: 15, sharing: 900, single: 9, wait: wait}, 0},
		"a Wait does not go beyond the width": {load{waiting: 60, running: 16, sharing: 32, wait: wait}, untilOneEnds},
	} {
		c.load.size, c.load.width = 60, 16
		require.Equal(t, c.want, c.load.patience(), name)
	}
}
