package middleware

// ForgetKafkaKeys makes the next message of Watermill's Kafka subscriber the first one of the process.
func ForgetKafkaKeys() { knownKafkaKeys.Store(nil) }
