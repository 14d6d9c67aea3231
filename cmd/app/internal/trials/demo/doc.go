// Package demo runs the order service of examples/orders with relay processes, injects faults and judges the result. It reads the
// topics, the tables of effects and its own journal of commits. No figure comes from a counter of the product.
package demo
