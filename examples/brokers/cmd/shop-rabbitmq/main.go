// Command shop-rabbitmq runs package shop on RabbitMQ.
package main

import (
	"github.com/millrace-go/millrace/examples/brokers/rabbitmq"
	"github.com/millrace-go/millrace/examples/brokers/shop"
)

func main() { shop.Main(rabbitmq.NewRouter) }
