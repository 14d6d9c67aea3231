package header

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"

	"github.com/millrace-go/millrace/event"
)

// DeriveID returns a stable event_id for a record that has none. It hashes topic, partition, offset, timestamp and payload. A
// recreated topic reuses offsets, so timestamp and payload are needed to keep its ids distinct.
func DeriveID(d event.Delivery, payload []byte) string {
	h := sha256.New()
	frame := func(b []byte) {
		var n [8]byte
		binary.BigEndian.PutUint64(n[:], uint64(len(b)))
		h.Write(n[:])
		h.Write(b)
	}
	number := func(i int64) {
		var n [8]byte
		binary.BigEndian.PutUint64(n[:], uint64(i))
		h.Write(n[:])
	}
	frame([]byte(d.Topic))
	number(int64(d.Partition))
	number(d.Offset)
	number(d.Timestamp.UnixMilli())
	frame(payload)
	return "derived:" + hex.EncodeToString(h.Sum(nil)[:16])
}
