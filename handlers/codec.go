package handlers

import (
	"encoding/json"
	"fmt"
	"reflect"

	"google.golang.org/protobuf/proto"
)

// Codec converts the payloads of an Event. It must be safe for concurrent use. An error of Unmarshal makes a dead letter and is stored
// with it, so do not quote the payload.
type Codec[T any] interface {
	Marshal(value T) ([]byte, error)
	Unmarshal(payload []byte) (T, error)
}

func (e Event[T]) codec() Codec[T] {
	switch {
	case e.Codec != nil:
		return e.Codec
	case isProto[T]():
		return protoCodec[T]{}
	}
	return jsonCodec[T]{}
}

type jsonCodec[T any] struct{}

// Marshal passes a pointer, so that a method MarshalJSON of *T is used like its UnmarshalJSON.
func (jsonCodec[T]) Marshal(value T) ([]byte, error)     { return json.Marshal(&value) }
func (jsonCodec[T]) Unmarshal(payload []byte) (T, error) { return decodeJSON[T](payload) }

// protoCodec needs a T for which isProto is true.
type protoCodec[T any] struct{}

func (protoCodec[T]) Marshal(value T) ([]byte, error) {
	// An event that is written again after a restore must have the same bytes.
	return proto.MarshalOptions{Deterministic: true}.Marshal(any(value).(proto.Message))
}

func (protoCodec[T]) Unmarshal(payload []byte) (value T, err error) {
	decoded := any(value).(proto.Message).ProtoReflect().New().Interface()
	if err := proto.Unmarshal(payload, decoded); err != nil { // its text differs from build to build
		return value, fmt.Errorf("%w into %s: invalid protobuf", ErrUndecodable, nameOf[T]())
	}
	return decoded.(T), nil
}

func isProto[T any]() bool {
	_, ok := any(*new(T)).(proto.Message)
	return ok
}

func nameOf[T any]() string { return reflect.TypeFor[T]().String() }
