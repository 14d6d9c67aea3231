// Package shards runs the services of examples/shards through failures. Its tests have the tag full.
package shards
