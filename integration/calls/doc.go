// Package calls tests handlers.Call and the rate limit from outside, with several processes on one database.
package calls
