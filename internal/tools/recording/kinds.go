package recording

import (
	"github.com/millrace-go/millrace/lab"
)

// Kinds returns all kinds of violations, in the order of an event's way from writer to consumer.
func Kinds() []lab.Kind {
	return []lab.Kind{
		lab.Atomicity, lab.Phantom, lab.Fork, lab.LostAtRelay, lab.ReceiptWithoutRecord, lab.LostAtConsumer, lab.OffsetPastEvent, lab.DuplicatedEffect, lab.WrongBalance,
		lab.ReorderedOnWire, lab.ReorderedInEffect, lab.Unfenced, lab.Stuck, lab.UnexplainedDuplicate,
	}
}
