package bench

import "github.com/millrace-go/millrace/internal/tools/child"

// meterPostgres returns a function that returns the seconds of processor time that the server has used since, or nil if that is unknown.
func (b *stage) meterPostgres() func() *float64 {
	before := child.FamilyCPU(b.PostgresPID)
	return func() *float64 {
		after := child.FamilyCPU(b.PostgresPID)
		if before == nil || after == nil {
			return nil
		}
		return new((*after - *before).Seconds())
	}
}
