// Package admin has the tests of the small packages below it, which share one test program.
// Those packages have the statements and searches behind the public package admin, the command and the console.
// No service imports them, and the layer test checks that.
package admin
