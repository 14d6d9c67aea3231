package pipeline

import (
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/millrace-go/millrace/kafka"
)

// ignored names each setting that has no effect, and the field to use instead. It omits what the router logs itself.
func (*kafkaBroker) ignored(c Config) error {
	var errs []error
	used := c
	used.setDefaults()
	if len(c.Brokers) > 0 && !slices.Equal(c.Brokers, used.Connection.Brokers) {
		errs = append(errs, errors.New("Brokers is ignored: list the brokers only in Connection.Brokers"))
	}
	errs = append(errs, replaced("Publisher", c.Publisher.Connection, used.Connection), replaced("Subscriber", c.Subscriber.Connection, used.Connection))
	if c.Subscriber.InitializePartitions > 0 || c.Subscriber.InitializeReplication > 0 {
		errs = append(errs, errors.New("Subscriber.InitializePartitions and InitializeReplication are ignored, because a pipeline creates no topic: "+
			"create it first, for example with kafka.Subscriber.SubscribeInitialize"))
	}
	return errors.Join(errs...)
}

// replaced names the fields that the user has set and the pipeline overrides. It never shows a value, which may be a secret.
func replaced(owner string, given, used kafka.Connection) error {
	var errs []error
	for field, value := range reflect.ValueOf(given).Fields() {
		other := reflect.ValueOf(used).FieldByIndex(field.Index)
		sameFunc := value.Kind() == reflect.Func && value.Pointer() == other.Pointer()
		if !value.IsZero() && !sameFunc && !reflect.DeepEqual(value.Interface(), other.Interface()) {
			errs = append(errs, fmt.Errorf("%s.Connection.%s is ignored: set Connection.%[2]s", owner, field.Name))
		}
	}
	return errors.Join(errs...)
}
