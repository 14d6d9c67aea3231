// Command shop-redis runs package shop on Redis Streams.
package main

import (
	"github.com/millrace-go/millrace/examples/brokers/redis"
	"github.com/millrace-go/millrace/examples/brokers/shop"
)

func main() { shop.Main(redis.NewRouter) }
