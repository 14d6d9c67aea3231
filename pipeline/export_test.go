package pipeline

import "errors"

// Ignored returns what New logs about settings without effect.
func (c Config) Ignored() error { return errors.Join(c.ignoredOfKafka(), c.shared().Ignored()) }
