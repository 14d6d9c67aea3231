//go:build gate

package parity_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// journal collects the observations of a run. It is safe for concurrent use.
type journal struct {
	mu      sync.Mutex
	entries map[string][]string
	open    int // entries that have begun and not ended
	ends    int // hooks that report the end of a delivery
}

// begin reserves the place of an entry whose text is known only at its end.
func (j *journal) begin(what string) (end func(text string)) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.entries == nil {
		j.entries = map[string][]string{}
	}
	place := len(j.entries[what])
	j.entries[what] = append(j.entries[what], "unfinished")
	j.open++
	return func(text string) {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.entries[what][place] = text
		j.open--
	}
}

func (j *journal) add(what, text string) { j.begin(what)(text) }

func (j *journal) settle() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.ends++
}

func (j *journal) settled() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.ends
}

func (j *journal) idle() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.open == 0
}

func (j *journal) line(what string) string { return j.lines(strings.NewReplacer(), nil)[what] }

func (j *journal) String() string { return fmt.Sprint(j.lines(strings.NewReplacer(), nil)) }

func (j *journal) lines(names *strings.Replacer, without []string) map[string]string {
	j.mu.Lock()
	defer j.mu.Unlock()
	all := map[string]string{}
	for what, entries := range j.entries {
		if kind, name, _ := strings.Cut(what, " "); name != warmUp && !slices.Contains(without, kind) {
			all[what] = names.Replace(strings.Join(entries, "; "))
		}
	}
	return all
}

func label(msg *message.Message) string { return msg.Metadata[labelKey] }

func words(parts ...string) string {
	return strings.Join(strings.Fields(strings.Join(parts, " ")), " ")
}

func (r *run) applied(msg *message.Message)               { r.hook(msg, "applied", true) }
func (r *run) duplicate(msg *message.Message)             { r.hook(msg, "duplicate", true) }
func (r *run) mismatched(msg *message.Message)            { r.hook(msg, "mismatched", false) }
func (r *run) retried(msg *message.Message, class string) { r.hook(msg, "retried "+class, false) }
func (r *run) disposed(msg *message.Message, d inbox.Disposition) {
	r.hook(msg, words(d.State, d.Class), true)
}

func (r *run) hook(msg *message.Message, text string, settles bool) {
	if label(msg) == warmUp {
		r.warmed.Add(1)
		return
	}
	r.seen.add("hooks "+label(msg), text)
	if r.showContext {
		r.seen.add("context-of-hook "+label(msg), r.carried(msg.Context()))
		r.seen.add("metadata-of-hook "+label(msg), metadata(msg))
	}
	if settles {
		r.seen.settle()
	}
	if r.hooksPanic {
		panic("the hook is broken")
	}
}

type (
	outerKey struct{}
	spanKey  struct{}
)

// StartStep makes a run an event.Tracer. Like a real one, it puts its span into the context and the metadata.
func (r *run) StartStep(step event.Step, msg *message.Message) func(event.StepResult) {
	kind, consumed := map[event.StepKind]string{event.StepDeliver: "deliver", event.StepAttempt: "attempt"}[step.Kind]
	if !consumed {
		return nil
	}
	msg.SetContext(context.WithValue(msg.Context(), spanKey{}, kind))
	if step.Kind == event.StepDeliver {
		msg.Metadata[event.TraceparentKey] = "delivery"
	}
	if r.showContext {
		r.seen.add("steps "+label(msg), words(kind, step.Topic, step.Consumer, step.System))
	}
	end := r.seen.begin("spans " + label(msg))
	return func(result event.StepResult) { end(words(kind, result.Outcome, result.ErrorClass)) }
}

// watchDeliveries is a user's middleware on Watermill's router.
func (r *run) watchDeliveries(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		name, source := label(msg), "topic"
		if _, replayed := inbox.ReplayedFromContext(msg.Context()); replayed {
			source = "inbox"
		}
		end := r.seen.begin("outer " + name)
		show := func() {
			if r.showContext {
				r.seen.add("context-of-outer "+name, r.carried(msg.Context()))
				r.seen.add("metadata-of-outer "+name, metadata(msg))
			}
		}
		msg.SetContext(context.WithValue(msg.Context(), outerKey{}, true))
		show()
		produced, err := h(msg)
		show()
		result := errorKinds(err)
		select {
		case <-msg.Nacked():
			result += " nacked"
		default:
		}
		if len(produced) > 0 {
			result += " with messages"
		}
		end(source + " " + result)
		return produced, err
	}
}

// errorKinds lists what a user can find out about an error.
func errorKinds(err error) string {
	if err == nil {
		return "nil"
	}
	return words("error", present(map[string]bool{
		"handler's":      errors.Is(err, errBroken),
		"infrastructure": inbox.IsInfrastructure(err),
		"not-attempted":  errors.Is(err, event.ErrNotAttempted),
		"permanent":      event.IsPermanent(err),
		"retried":        errors.As(err, new(*middleware.RetryError)),
	}))
}

// carried lists what a context carries.
func (r *run) carried(ctx context.Context) string {
	_, tx := event.TxFromContext(ctx)
	_, delivery := event.DeliveryFromContext(ctx)
	_, replayed := inbox.ReplayedFromContext(ctx)
	_, msg := handlers.MessageFromContext(ctx)
	_, deadline := ctx.Deadline()
	return present(map[string]bool{
		"tx": tx, "delivery": delivery, "replayed": replayed, "message": msg, "deadline": deadline,
		"stopping":     event.Stopping(ctx) != nil,
		"handler-name": strings.HasPrefix(message.HandlerNameFromCtx(ctx), r.name),
		"outer-value":  ctx.Value(outerKey{}) != nil,
		"deliver-span": ctx.Value(spanKey{}) == "deliver",
		"attempt-span": ctx.Value(spanKey{}) == "attempt",
	})
}

func present(facts map[string]bool) string {
	maps.DeleteFunc(facts, func(_ string, holds bool) bool { return !holds })
	return strings.Join(slices.Sorted(maps.Keys(facts)), " ")
}

// metadata leaves out the note of a stored event's UUID. Only the records of logTopic have a UUID that differs from their id.
func metadata(msg *message.Message) string {
	names := slices.Sorted(maps.Keys(msg.Metadata))
	return strings.Join(slices.DeleteFunc(names, func(name string) bool { return name == event.UUIDKey }), " ")
}

// look notes the consumer's inbox rows.
func (r *run) look() {
	rows := testkit.Column[string](r.t, r.admin, `
		select concat_ws(' ', event_id, state, 'attempts=' || attempts, 'deaths=' || nullif(deaths, 0), error_class)
		  from millrace.inbox where consumer = $1 and event_id not like $2 order by kafka_offset, event_id`, r.name, warmUp+"%")
	if len(rows) == 0 {
		rows = []string{"no row"}
	}
	r.seen.add("inbox", strings.Join(rows, ", "))
}

func (r *run) readTables() {
	read := func(what, query string, args ...any) {
		for _, row := range testkit.Column[string](r.t, r.admin, query, args...) {
			r.seen.add(what, row)
		}
	}
	order := "n"
	if slices.Contains(r.racing, "calls") {
		order = "name"
	}
	read("effects", "select name from effect where consumer = $1 order by "+order, r.name)
	read("notes", "select event_id || ' crashes=' || crashes from millrace.inbox_suspect where consumer = $1", r.name)
	read("outbox", `
		select concat_ws(' ', event_id, metadata->>'error_class_poisoned', 'attempts=' || (metadata->>'attempts_poisoned'))
		  from millrace.outbox where topic = $1 order by position`, r.topic+".dlq")
	read("outbox", `
		select concat_ws(' ', case when event_id like '________-____-7%' then 'generated-id' else event_id end,
		                 'key=' || partition_key, 'tenant=' || tenant, 'cause=' || (metadata->>'causation_id'),
		                 'correlation=' || (metadata->>'correlation_id'), 'trace=' || (metadata->>'traceparent'))
		  from millrace.outbox where topic = $1 order by position`, r.followUpTopic())
}
