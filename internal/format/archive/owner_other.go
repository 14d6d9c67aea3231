//go:build !unix

package archive

import (
	"io/fs"
	"os"
)

// giveToOwner does nothing, because only Unix has an owner in fs.FileInfo.
func giveToOwner(*os.File, fs.FileInfo) error { return nil }
