// Package unchanged tests consumers with NoTransaction: a Watermill service whose handlers and middleware know nothing of Millrace.
package unchanged
