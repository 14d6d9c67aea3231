package input

import (
	"bytes"
	"encoding/json"

	"github.com/millrace-go/millrace/internal/format/usertext"
)

// MaxPayload bounds the file of a correction, in bytes. It has room for the largest correction in UTF-16.
const MaxPayload = 2 << 20

// Correction returns the payload that replaces original, given the name and the content of a file.
//
// If the original is JSON, the file must be JSON too, in any encoding that usertext.Text reads. If the original is broken JSON, a
// file with valid JSON is converted the same way. In every other case the payload may be binary, so the file keeps its bytes.
func Correction(original []byte, name string, file []byte) ([]byte, error) {
	start := bytes.TrimSpace(bytes.TrimPrefix(original, []byte(usertext.ByteOrderMark)))
	wasJSON := json.Valid(start)
	if !wasJSON && bytes.IndexAny(start, "{[") != 0 {
		return file, nil
	}
	text, err := usertext.ReadText(name, bytes.NewReader(file), MaxPayload)
	if err == nil {
		err = CheckJSON(text, 1)
	}
	if wasJSON || err == nil {
		return text, err
	}
	return file, nil
}
