// Command shop-nats runs package shop on NATS JetStream.
package main

import (
	"github.com/millrace-go/millrace/examples/brokers/jetstream"
	"github.com/millrace-go/millrace/examples/brokers/shop"
)

func main() { shop.Main(jetstream.NewRouter) }
