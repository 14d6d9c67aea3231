package pgxtx

var ErrNotPGX = errNotPGX
