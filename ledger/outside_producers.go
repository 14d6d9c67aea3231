package ledger

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/reconciliation"
)

// Producer is another program that writes to topics of this outbox. Its records, and your consumers' inbox rows for them, are no
// findings. Any other record without an event stays one.
//
// A record is the producer's if it matches each of EventTypes, AggregateTypes and Headers that is set. Set at least one, and choose
// values that your own events do not have. A value that ends with * matches every non-empty text that begins with the rest.
//
// A match never hides damage to your own events: one that is missing, or whose record has another payload, is still found.
//
// You need not name a service that only shares a dead-letter topic. The id of a dead letter's copy names its consumer.
type Producer struct {
	Name   string   `json:"name"`
	Topics []string `json:"topics"`

	// EventTypes and AggregateTypes each match a record that has one of their values.
	EventTypes     []string `json:"event_types"`
	AggregateTypes []string `json:"aggregate_types"`
	// Headers match a record that has all of them. Write each as "name=value". An empty value matches a record without that header,
	// so "event_id=" describes a producer that sets no ids.
	Headers []string `json:"headers"`
}

type producers []Producer

func (list producers) validate() error {
	var errs []error
	names := map[string]bool{}
	for _, p := range list {
		if p.Name == "" || names[p.Name] || len(p.Topics) == 0 {
			errs = append(errs, fmt.Errorf("Producers: the name %q is empty or taken, or it has no Topics", p.Name))
		}
		names[p.Name] = true
		if len(p.EventTypes)+len(p.AggregateTypes)+len(p.Headers) == 0 {
			errs = append(errs, fmt.Errorf("Producers: %q would match every record: give its event types, aggregate types or headers", p.Name))
		}
		for _, h := range p.Headers {
			if strings.Index(h, "=") < 1 {
				errs = append(errs, fmt.Errorf(`Producers: %q: write the header %q as "name=value"`, p.Name, h))
			}
		}
		for _, topic := range p.Topics {
			if err := naming.ValidateTopic(topic); err != nil {
				errs = append(errs, fmt.Errorf("Producers: %q: %w", p.Name, err))
			}
		}
	}
	return errors.Join(errs...)
}

// definition identifies the list, because a proof holds only for the producers under which its records were judged.
func (list producers) definition() string {
	if len(list) == 0 {
		return ""
	}
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q", list)))
}

func (list producers) share(topic string) bool {
	return slices.ContainsFunc(list, func(p Producer) bool { return slices.Contains(p.Topics, topic) })
}

func (list producers) wrote(k *kgo.Record) bool {
	return slices.ContainsFunc(list, func(p Producer) bool { return p.wrote(k) })
}

func (p Producer) wrote(k *kgo.Record) bool {
	oneOf := func(patterns []string, name string) bool {
		return len(patterns) == 0 || slices.ContainsFunc(patterns, func(pattern string) bool { return hasHeader(k, name, pattern) })
	}
	if !slices.Contains(p.Topics, k.Topic) || !oneOf(p.EventTypes, event.TypeKey) || !oneOf(p.AggregateTypes, event.AggregateTypeKey) {
		return false
	}
	for _, h := range p.Headers {
		if name, pattern, _ := strings.Cut(h, "="); !hasHeader(k, name, pattern) {
			return false
		}
	}
	return true
}

// hasHeader compares the record's last header of that name, which may be binary, with a pattern.
func hasHeader(k *kgo.Record, name, pattern string) bool {
	var value string
	for _, h := range k.Headers {
		if h.Key == name {
			value = string(h.Value)
		}
	}
	if prefix, open := strings.CutSuffix(pattern, "*"); open {
		return value != "" && strings.HasPrefix(value, prefix)
	}
	return value == pattern
}

// deadElsewhere reports whether the id is that of a dead letter's copy which another database wrote. All consumers of a topic share
// its dead-letter topic.
func (r *run) deadElsewhere(id string) bool {
	rest, isCopy := strings.CutPrefix(id, header.DeadLetterPrefix)
	return isCopy && !slices.ContainsFunc(r.plan.Consumers, func(c Consumer) bool { return strings.HasPrefix(rest, c.Name+":") })
}

// withoutOthersRecords drops the findings that say only that a record of another producer has no event here.
func (r *run) withoutOthersRecords(found []Finding, records []record) []Finding {
	others := map[string]bool{}
	for _, rec := range records {
		if rec.named || r.deadElsewhere(rec.eventID) {
			others[fmt.Sprintf("%s/%d", rec.in.name, rec.offset)] = true
		}
	}
	return slices.DeleteFunc(found, func(f Finding) bool { return f.Kind != reconciliation.KindPayloadMismatch && others[f.Subject] })
}

// withoutOthersEffects drops the findings about inbox rows whose ids need not be in the outbox. Such a row may be for another producer's
// record. Or it has a derived id, as for a poison message that has arrived twice or was requeued. A row keeps no headers, so the topic
// pass judges its record instead. On another broker, nothing can judge the row of another producer.
func (r *run) withoutOthersEffects(found []Finding) []Finding {
	return slices.DeleteFunc(found, func(f Finding) bool {
		hasRecord := func(p TopicReport) bool {
			return p.Topic == f.Topic && p.Partition == *f.Partition && *f.Offset < p.End
		}
		shared, derived := producers(r.config.Producers).share(f.Topic), strings.HasPrefix(f.EventID, header.DerivedPrefix)
		judged := f.Partition != nil && f.Offset != nil && slices.ContainsFunc(r.plan.Topics, hasRecord)
		return r.deadElsewhere(f.EventID) || shared && r.plan.Broker == otherBroker || (shared || derived) && judged
	})
}
