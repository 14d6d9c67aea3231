// Package columns turns events into the arrays from which one statement inserts their inbox rows.
package columns

import (
	"crypto/sha256"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
)

// NoKey stands for the key of the events that have none, while they are kept in order. Only its hash is stored.
// A refill blocks this key. A parked event without a key also blocks it, if inbox.Event.InOrder is set.
const NoKey = "\x00no key"

// WaitKey returns the key that must be free before an event with this record key can run.
func WaitKey(key []byte) []byte {
	if key == nil {
		return []byte(NoKey)
	}
	return key
}

// WaitHash returns the SHA-256 of WaitKey.
func WaitHash(key []byte) []byte {
	hash := sha256.Sum256(WaitKey(key))
	return hash[:]
}

// Arrays have one element for each event. A missing number is -1, a missing time is -infinity, and a missing key's hash is empty.
type Arrays struct {
	IDs, Times               pq.StringArray
	Partitions, Offsets      pq.Int64Array
	PayloadHashes, KeyHashes pq.ByteaArray

	sums [][2][sha256.Size]byte
}

// For returns the arrays for n events.
func For(n int) Arrays {
	return Arrays{
		IDs: make([]string, n), Times: make([]string, n), Partitions: make([]int64, n), Offsets: make([]int64, n),
		PayloadHashes: make([][]byte, n), KeyHashes: make([][]byte, n), sums: make([][2][sha256.Size]byte, n),
	}
}

// Set fills in event i. located says whether the delivery has a partition and an offset.
func (a *Arrays) Set(i int, id string, d event.Delivery, located bool, payload []byte) {
	a.Place(i, id, d, located)
	sums := &a.sums[i]
	sums[0] = sha256.Sum256(payload)
	a.PayloadHashes[i], a.KeyHashes[i] = sums[0][:], sums[1][:0]
	if d.Key != nil {
		sums[1] = sha256.Sum256(d.Key)
		a.KeyHashes[i] = sums[1][:]
	}
}

// Place is Set without the hashes.
func (a *Arrays) Place(i int, id string, d event.Delivery, located bool) {
	a.IDs[i], a.Partitions[i], a.Offsets[i], a.Times[i] = id, -1, -1, "-infinity"
	if located {
		a.Partitions[i], a.Offsets[i] = int64(d.Partition), d.Offset
	}
	if Storable(d.Timestamp) {
		a.Times[i] = d.Timestamp.Format(time.RFC3339Nano)
	}
}

// Storable is false for the zero time and for a time outside the years 1 to 9999. A producer can set any timestamp, but
// PostgreSQL and JSON accept only a limited range.
func Storable(t time.Time) bool {
	year := t.UTC().Year()
	return !t.IsZero() && year >= 1 && year <= 9999
}
