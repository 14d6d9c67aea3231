package calls_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// answering returns a provider that gives the answers in turn, and then repeats the last one.
func answering(answers ...error) *provider {
	return &provider{answer: func(_ context.Context, _ invoice, try int) error { return answers[min(try, len(answers))-1] }}
}

func TestRecordedOutcomeOutlivesTheIdempotencyKey(t *testing.T) {
	t.Parallel()
	p := answering(errDown, nil)
	kit := kitWith(t, handlers.ConsumerConfig{Park: every(time.Hour), IdempotencyKeyLifetime: 90 * time.Minute}, p.route())
	testkit.Exec(t, kit.DB(), "alter table paid add constraint closed check (false)")
	kit.Deliver("invoices", messageOf("a1", "ann"))
	kit.Advance(3 * time.Hour)
	testkit.Exec(t, kit.DB(), "alter table paid drop constraint closed")
	kit.Advance(time.Hour + time.Minute)
	assert.Len(t, p.seen(), 2)
	assert.Equal(t, []string{"a1"}, paid(t, kit.DB()))
}
