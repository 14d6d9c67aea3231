package header

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
)

// Digest hashes parts into 32 hexadecimal digits. Stored ids and topic names contain them, so the result must never change.
func Digest(parts ...string) string {
	h := sha256.New()
	for _, part := range parts {
		var n [8]byte
		binary.BigEndian.PutUint64(n[:], uint64(len(part)))
		h.Write(n[:])
		h.Write([]byte(part))
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}
