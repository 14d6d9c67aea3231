// Package browser tests the console in Chromium against a live pipeline. It is a module of its own, so that programs that use
// Millrace do not depend on a browser driver.
//
//	go test -tags gate .
//	go test -tags gate,full -run TestEveryPageFits . -screenshots ../../docs/images/console
package browser
