package ask

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// silence is how long a question that any broker can answer waits before it also goes to another. The client would wait 10 s.
const silence = 500 * time.Millisecond

// Ping returns nil if any broker answers. It repeats nothing, so it fails at once if all brokers refuse the connection.
func Ping(ctx context.Context, client *kgo.Client) error {
	ways := []func(context.Context) (kmsg.Response, error){
		func(ctx context.Context) (kmsg.Response, error) { return nil, client.Ping(ctx) },
	}
	for _, broker := range slices.Concat(client.DiscoveredBrokers(), client.SeedBrokers())[1:] { // the client begins with the first
		ways = append(ways, func(ctx context.Context) (kmsg.Response, error) { return broker.Request(ctx, onlyBrokers()) })
	}
	_, err := fastest(ctx, ways...)
	return err
}

// Metadata sends the request to any broker, and does not wait long for one that is silent.
func Metadata(ctx context.Context, client *kgo.Client, request *kmsg.MetadataRequest) (*kmsg.MetadataResponse, error) {
	next := func(ctx context.Context) (*kmsg.MetadataResponse, error) {
		own := *request // the client sets its version
		return own.RequestWith(ctx, client)
	}
	// The client takes its brokers in turn. It can take the same one three times: last in one round, as a seed, and first in the next.
	return fastest(ctx, next, next, next, next)
}

// fastest starts one more way after each silence. It returns the first success, or else the error of the first way.
func fastest[T any](ctx context.Context, ways ...func(context.Context) (T, error)) (T, error) {
	type result struct {
		answer T
		err    error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result, len(ways))
	for n, way := range ways {
		running.Go(func() {
			if answer, err := way(ctx); err == nil || n == 0 {
				results <- result{answer, err}
			}
		})
		select {
		case r := <-results:
			return r.answer, r.err
		case <-time.After(silence):
		}
	}
	r := <-results
	return r.answer, r.err
}
