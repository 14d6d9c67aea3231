// Package defaults tests services that set nothing but their broker, in each way that the README recommends.
//
// The services are real processes. The test judges only the rows that their handlers have written.
package defaults
