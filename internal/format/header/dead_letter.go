package header

import (
	"strings"

	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// DeadLetterPrefix begins the event_id of each dead-letter record.
const DeadLetterPrefix = postgres.DeadLetterPrefix

// DeadLetterPrefixOf returns how the event_ids of a consumer's dead-letter records begin.
func DeadLetterPrefixOf(consumer string) string { return DeadLetterPrefix + consumer + ":" }

// DeadLetterSuffix ends each result of [DeadLetterTopic].
const DeadLetterSuffix = ".dlq"

const (
	maxTopicPrefix     = 200
	legalTopicAlphabet = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
)

// DeadLetterTopic returns the default topic for the dead-letter records of source. The name must be valid in Kafka, or a dead letter
// could never be written.
func DeadLetterTopic(source string) string {
	if topic := source + DeadLetterSuffix; source != "" && naming.ValidateTopic(topic) == nil {
		return topic
	}
	legal := strings.Map(func(r rune) rune {
		if strings.ContainsRune(legalTopicAlphabet, r) {
			return r
		}
		return '_'
	}, source)
	return legal[:min(len(legal), maxTopicPrefix)] + "." + Digest(source)[:8] + DeadLetterSuffix
}
