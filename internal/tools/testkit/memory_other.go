//go:build !linux

package testkit

// memoryDir returns "" for the usual temporary directory.
func memoryDir() string { return "" }
