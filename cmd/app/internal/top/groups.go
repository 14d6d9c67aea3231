package top

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/admin/grouplag"
	"github.com/millrace-go/millrace/kafka"
)

// agesPerSample limits how many groups have their oldest record read in one sample, because each read opens connections.
const agesPerSample = 3

// groups reads the progress of consumers from Kafka. A consumer has the same name as its group.
type groups struct {
	connection kafka.Connection
	client     *kgo.Client
	known      map[string]*group
}

type group struct {
	handled  meter
	oldestMS *int64
	agedAt   time.Time // when oldestMS was read
}

func newGroups(c config.Kafka) (*groups, error) {
	connection, err := command.Connection(c)
	if err != nil {
		return nil, err
	}
	client, err := broker.NewClient(connection)
	return &groups{connection, client, map[string]*group{}}, err
}

// read fills in the consumers' rates, lags and ages. It skips the groups of other applications.
func (g *groups) read(ctx context.Context, consumers []consumer) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	byName := map[string]*consumer{}
	for i, c := range consumers {
		byName[c.Name], g.known[c.Name] = &consumers[i], cmp.Or(g.known[c.Name], &group{})
	}
	all, err := grouplag.Existing(ctx, g.client, slices.Collect(maps.Keys(byName)))
	if err != nil {
		return err
	}
	slices.SortFunc(all, func(a, b grouplag.Group) int { return g.known[a.Group].agedAt.Compare(g.known[b.Group].agedAt) })
	now, ages := time.Now(), 0
	for _, group := range all {
		if len(group.Partitions) == 0 { // nothing is committed, so Kafka does not say what the group reads
			continue
		}
		c, known := byName[group.Group], g.known[group.Group]
		var committed, lag int64
		for _, p := range group.Partitions {
			committed, lag, c.BehindLog = committed+p.Next(), lag+p.Lag(), c.BehindLog || p.BehindLog()
		}
		if lag == 0 {
			known.oldestMS = new(int64(0))
		} else if now.Sub(known.agedAt) >= window && ages < agesPerSample {
			ages++
			known.agedAt = now
			if known.oldestMS, err = g.oldest(ctx, group); err != nil {
				return err
			}
		}
		c.HandledPerSecond, c.Lag, c.OldestMS = known.handled.rate(now, committed), new(float64(lag)), known.oldestMS
		c.Stopped = group.State == "Empty"
	}
	return nil
}

// oldest returns the age of the group's oldest uncommitted record, or nil if no record could be read in time.
func (g *groups) oldest(ctx context.Context, group grouplag.Group) (milliseconds *int64, err error) {
	times, err := grouplag.FirstTimes(ctx, g.client, group.Partitions)
	for _, at := range times {
		if age := max(0, time.Since(at).Milliseconds()); milliseconds == nil || age > *milliseconds {
			milliseconds = &age
		}
	}
	return milliseconds, err
}
