//go:build gate

package pipeline_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

func TestAnEventWaitsUnderASecondDedupOrDeadLetter(t *testing.T) {
	t.Parallel()
	type chain = []message.HandlerMiddleware
	copying := passing((*message.Message).CopyWithContext)
	for name, build := range map[string]func(one, dedup, deadLetter message.HandlerMiddleware) chain{
		"Dedup in front":         func(one, dedup, _ message.HandlerMiddleware) chain { return chain{dedup, one} },
		"Dedup behind":           func(one, dedup, _ message.HandlerMiddleware) chain { return chain{one, dedup} },
		"DeadLetter in front":    func(one, _, deadLetter message.HandlerMiddleware) chain { return chain{deadLetter, one} },
		"DeadLetter behind":      func(one, _, deadLetter message.HandlerMiddleware) chain { return chain{one, deadLetter} },
		"Dedup in front, copies": func(one, dedup, _ message.HandlerMiddleware) chain { return chain{copying, dedup, copying, one} },
		"Dedup behind, copies":   func(one, dedup, _ message.HandlerMiddleware) chain { return chain{copying, one, copying, dedup} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newTeam(t)
			front, poisoned := inFront(t)
			stop := m.run(func(*message.Message) error {
				t.Error("the handler has run")
				return nil
			}, append(front, build(m.p.Middleware, middleware.Dedup{DB: m.db}.Middleware, middleware.DeadLetter{DB: m.db}.Middleware)...)...)
			m.write("a")
			m.await(m.errors, "has another one of them")
			stop()
			require.Empty(testkit.Promise(t), m.rows())
			require.Zero(t, poisoned.Load())
			m.run(nothing, m.p.Middleware)
			m.await(m.rows, "a done")
		})
	}
}

func TestAMessageThatHasLostItsContextWaitsUntilThePipelineCloses(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*message.Message) *message.Message{
		"Copy": (*message.Message).Copy,
		"a new context": func(msg *message.Message) *message.Message {
			msg.SetContext(context.Background())
			return msg
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := testkit.Migrated(t)
			m := newTeamOn(t, db, pipeline.Config{Broker: pipeline.Postgres})
			front, poisoned := inFront(t)
			m.run(func(*message.Message) error {
				t.Error("the handler has run without its transaction")
				return nil
			}, append(front, passing(change), m.p.Middleware)...)
			m.write("a")
			m.await(m.errors, "has replaced the message's context")
			m.await(func() string { return fmt.Sprint(m.p.Health(t.Context())) }, `Middleware holds: 1, with event_id ["a"]`)
			require.Zero(t, poisoned.Load())
			require.NoError(t, within(t, "Close", m.p.Close))
			require.Empty(t, m.rows())

			next := newTeamOn(t, db, pipeline.Config{Broker: pipeline.Postgres})
			next.run(nothing, next.p.Middleware)
			next.write("b")
			next.await(next.rows, "b done")
			require.Equal(testkit.Promise(t), "a done, b done", next.rows())
		})
	}
}
