package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"math"
	"reflect"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// eachNumber calls visit for the exported integers and durations of a struct, at any depth.
func eachNumber(v reflect.Value, path string, visit func(path, name string, number reflect.Value)) {
	for i := range v.NumField() {
		switch field := v.Type().Field(i); {
		case !field.IsExported():
		case field.Anonymous:
			eachNumber(v.Field(i), path, visit)
		case v.Field(i).Kind() == reflect.Struct:
			eachNumber(v.Field(i), path+field.Name+".", visit)
		case v.Field(i).CanInt():
			visit(path+field.Name, field.Name, v.Field(i))
		}
	}
}

// Each number gets the highest value of its type. The pipeline then runs with all the values that Validate has accepted.
func TestAHugeSettingWorksOrIsRefusedByItsName(t *testing.T) {
	t.Parallel()
	// These say how long the test's events wait.
	pauses := []string{"ReplayInterval", "Forwarder.Outbox.PollInterval", "Retry.InitialInterval", "Park.MinDelay"}
	for name, config := range map[string]pipeline.Config{"kafka": {Brokers: testkit.Kafka(t)}, "postgres": {Broker: pipeline.Postgres}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			config.ReplayInterval, config.Upkeep.Mode = 10*time.Millisecond, pipeline.UpkeepOn
			config.Retry, config.Park = middleware.Retry{InitialInterval: time.Millisecond}, middleware.Park{MinDelay: time.Millisecond}
			eachNumber(reflect.ValueOf(&config).Elem(), "", func(path, name string, number reflect.Value) {
				if before := number.Int(); !slices.Contains(pauses, path) {
					number.SetInt(math.MaxInt64 >> (64 - number.Type().Bits()))
					if err := config.Validate(); err != nil {
						assert.ErrorContains(t, err, name, path)
						number.SetInt(before)
					}
				}
			})
			db, log := testkit.Migrated(t), &testkit.Log{}
			job := handlers.Event[int]{Topic: testkit.Topic(t, 1), Type: "job"}
			p, err := pipeline.New(db, config, log)
			require.NoError(t, err)
			var runs atomic.Int32
			require.NoError(t, p.Consume(testkit.Group(t), handlers.ConsumerConfig{}, job.On(func(ctx context.Context, _ *sql.Tx, _ int) error {
				switch runs.Add(1) {
				case 1:
					return errors.New("a retry follows")
				case 2:
					return event.RetryAfter(errors.New("a round follows"), time.Millisecond)
				}
				return ctx.Err()
			})))
			ended := started(t.Context(), t, p)
			require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error { return job.Publish(ctx, p.Outbox(), 1) }))
			testkit.Eventually(t, func() bool {
				return testkit.Scan[bool](t, db, "select exists (select from millrace.inbox where state = 'done')") && p.Health(t.Context()) == nil
			}, patience, 10*time.Millisecond, "logged:\n%s", log)
			require.NoError(t, within(t, "Close", p.Close))
			require.NoError(t, <-ended)
			require.EqualValues(t, 3, runs.Load())
			require.Equal(t, log.Errors("A setting is ignored"), log.Errors(""))
		})
	}
}
