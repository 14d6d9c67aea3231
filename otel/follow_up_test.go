package otel_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/trace"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestAFollowUpLeavesTheTraceOnlyIfItsHandlerBeginsAnother(t *testing.T) {
	const handled = "4bf92f3577b34da6a3ce929d0e0e4736"
	for _, flags := range []string{"01", "00"} { // sampled or not
		c, db := newCollector(), testkit.Migrated(t)
		events := newOutbox(t, c.tracer)
		var begun string
		handler := middleware.Dedup{DB: db, Consumer: "billing"}.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			ctx, root := c.own.Start(msg.Context(), "job", trace.WithNewRoot())
			defer root.End()
			begun = root.SpanContext().TraceID().String()
			return nil, events.Publish("invoices",
				event.New("x", nil, event.FollowUp(msg.Context(), "invoices")), event.New("x", nil, event.FollowUp(ctx, "invoices")))
		})
		_, err := middleware.Trace{Tracer: c.tracer}.Middleware(handler)(
			event.New("order.paid", nil, event.Meta(event.TraceparentKey, "00-"+handled+"-00f067aa0ba902b7-"+flags)))
		require.NoError(t, err)
		traces := testkit.Column[string](t, db, "select split_part(metadata ->> 'traceparent', '-', 2) from millrace.outbox order by position")
		require.Equal(t, []string{handled, begun}, traces)
	}
}
