package producer

// This file encodes records in Kafka's wire format for a record batch (magic 2), and computes their sizes beforehand.

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
)

// item is one message on its way to a partition. If record.Context ends before the item is sent, the item fails.
type item struct {
	index    int // its place among the messages of its Publish or Produce call
	series   series
	lease    transport.LeaseSignal // nil unless a relay or a repair sends it
	eventID  string
	record   *kgo.Record
	body     int   // see bodySize
	size     int   // see recordSize
	unkeyed  bool  // marshaling failed, so its key and its partition are unknown
	byClock  bool  // its timestamp is within a minute of this machine's clock, and so counts as taken from it
	err      error // refused before sending; the item is still queued, so that no successor overtakes it
	onResult func(index int, receipt event.Receipt, err error)
}

// refuse reports to the caller that the message has failed.
func (i item) refuse(err error) { i.onResult(i.index, event.Receipt{Partition: -1, Offset: -1}, err) }

// batchOverhead is the size of a batch header in bytes. laterOverhead is the most that a record grows when it is not the first of
// its batch, because it then stores offset and timestamp differences.
const (
	batchOverhead = 61
	laterOverhead = 4 + 9 + 1
	maxVarint     = 1<<31 - 1
)

// bodySize returns the encoded length of a record's key, value and headers.
func bodySize(r *kgo.Record) int {
	bytes := func(n int) int { return kbin.VarintLen(int32(min(n, maxVarint))) + n }        //nolint:gosec // bounded
	size := bytes(len(r.Key)) + bytes(len(r.Value)) + kbin.VarintLen(int32(len(r.Headers))) //nolint:gosec // few
	for _, header := range r.Headers {
		size += bytes(len(header.Key)) + bytes(len(header.Value))
	}
	return size
}

// recordSize is the length of the first record of a batch as Kafka counts it.
func recordSize(body int) int {
	size := 1 + 1 + 1 + body                                  // one byte each for attributes, timestamp delta and offset delta
	return kbin.VarintLen(int32(min(size, maxVarint))) + size //nolint:gosec // bounded
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// These are byte offsets in an encoded batch: where the counted length starts, where the checksum is, and where its input starts.
const (
	lengthFrom  = 12
	checksumAt  = 17
	checksummed = 21
)

// encodeBatch makes one record batch of the items.
func encodeBatch(items []item, by identity, compressor kgo.Compressor) []byte {
	first := items[0].record.Timestamp.UnixMilli()
	last := first
	size := batchOverhead
	for _, it := range items {
		size += it.size + laterOverhead
	}
	encoded := make([]byte, batchOverhead, size) // the header is put in front when the rest is known
	for i, it := range items {
		timestamp := it.record.Timestamp.UnixMilli()
		last = max(last, timestamp)
		encoded = appendRecord(encoded, it, timestamp-first, int32(i))
	}
	codec := kgo.CodecNone
	if compressor != nil {
		records := encoded[batchOverhead:]
		if compressed, used := compressor.Compress(new(bytes.Buffer), records); len(compressed) < len(records) {
			encoded, codec = append(encoded[:batchOverhead], compressed...), used
		}
	}
	count := int32(len(items)) //nolint:gosec // a chunk is small
	header := kmsg.RecordBatch{
		PartitionLeaderEpoch: -1,
		Length:               int32(len(encoded) - lengthFrom), //nolint:gosec // below MaxMessageBytes
		Magic:                2,
		Attributes:           int16(codec),
		LastOffsetDelta:      count - 1,
		FirstTimestamp:       first,
		MaxTimestamp:         last,
		ProducerID:           by.id,
		ProducerEpoch:        by.epoch,
		FirstSequence:        by.sequence,
		NumRecords:           count,
	}
	header.AppendTo(encoded[:0:batchOverhead])
	binary.BigEndian.PutUint32(encoded[checksumAt:], crc32.Checksum(encoded[checksummed:], castagnoli))
	return encoded
}

// appendRecord encodes a record directly into the batch. kmsg.Record would need an extra copy, because the length comes first.
func appendRecord(to []byte, it item, timestampDelta int64, offsetDelta int32) []byte {
	r := it.record
	length := 1 + kbin.VarlongLen(timestampDelta) + kbin.VarintLen(offsetDelta) + it.body
	to = append(kbin.AppendVarint(to, int32(length)), 0) //nolint:gosec // bounded by the batch's limit
	to = kbin.AppendVarlong(to, timestampDelta)
	to = kbin.AppendVarint(to, offsetDelta)
	to = kbin.AppendVarintBytes(to, r.Key)
	to = kbin.AppendVarintBytes(to, r.Value)
	to = kbin.AppendVarint(to, int32(len(r.Headers))) //nolint:gosec // few
	for _, header := range r.Headers {
		to = kbin.AppendVarintString(to, header.Key)
		to = kbin.AppendVarintBytes(to, header.Value)
	}
	return to
}
