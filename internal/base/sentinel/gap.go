package sentinel

import "errors"

// ErrGap is handlers.ErrGap, for the packages that cannot import that one.
var ErrGap = errors.New("versions are missing before this one")
