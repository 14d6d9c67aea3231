package stored

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzWireRow(f *testing.F) {
	f.Add([]byte{0, 0, 0, 1, 0, 0, 0, 23, 0, 0, 0, 4, 0, 0, 0, 7})
	f.Add([]byte{0, 0, 0, 1, 0, 0, 0, 25, 255, 255, 255, 255})
	f.Fuzz(func(t *testing.T, raw []byte) {
		r, err := ReadWire(raw)
		if err != nil {
			require.ErrorIs(t, err, errWire)
			return
		}
		_ = r.Read(&Event{})
		if r.End() == nil {
			require.Equal(t, 13, r.n)
		}
	})
}
