// Package bench implements the measurements of "millrace bench". It compares relay processes with a plain producer on the same
// broker, and the outbox publisher with Watermill's. It also measures reconciliation under load and handlers during retention,
// the rate that all stages keep up together, and what an ordinary event costs.
//
// Each measurement creates and removes its own database and topics. It counts every event from its record or its effect.
package bench
