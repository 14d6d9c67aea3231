package top

import (
	"cmp"
	"context"
	"time"

	"github.com/millrace-go/millrace/internal/status/progress"
)

// readCursors fills in the consumers' rates, lags and ages from PostgreSQL's log.
func (s *sampler) readCursors(ctx context.Context, consumers []consumer) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cursors, err := progress.Cursors(ctx, s.db, s.schema)
	topics := map[string][]progress.Consumer{}
	for _, cursor := range cursors {
		topics[cursor.Name] = append(topics[cursor.Name], cursor)
	}
	for i := range consumers {
		c := &consumers[i]
		if topics[c.Name] == nil {
			continue
		}
		var read, lag, oldest int64
		c.Stopped = true
		for _, t := range topics[c.Name] {
			read, lag, oldest = read+t.Partitions[0].Next(), lag+t.Lag(), max(oldest, t.Oldest.Milliseconds())
			c.Stopped = c.Stopped && t.Members == 0
		}
		s.read[c.Name] = cmp.Or(s.read[c.Name], &meter{})
		c.HandledPerSecond, c.Lag, c.OldestMS = s.read[c.Name].rate(time.Now(), read), new(float64(lag)), &oldest
	}
	return err
}
