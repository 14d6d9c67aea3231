package header

import (
	"crypto/sha256"
	"encoding/hex"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// TopicID returns the id of a message whose UUID is already the id of another topic's message. All such ids of one UUID have the same
// prefix, so SQL finds them with {{topic_ids}}. The result must never change.
func TopicID(uuid, topic string) string {
	sum := sha256.Sum256([]byte(uuid))
	digits := hex.EncodeToString(sum[:])[:postgres.UUIDDigits] + Digest(topic)
	return DerivedPrefix + digits[:digestLength]
}
