// Package input reads the JSON files that commands take: events, operations, payloads and schemas. Memory is bounded, an interrupt
// ends every wait, and an error names the cause and the place.
//
//	file, err := input.Open(ctx, name, stdin)
//	record, err := input.NewRecords(name, file).Next()
package input

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
)

// File is a file or a pipe whose reads end with the context of Open.
type File struct {
	Name string // as given to Open

	chunks chan chunk
	ahead  chunk // received, but not read yet
	done   <-chan struct{}
	stop   func()
}

type chunk struct {
	data []byte
	err  error
}

// Open opens a file, or stdin for the name "-".
func Open(ctx context.Context, name string, stdin io.Reader) (*File, error) {
	source, release := stdin, func() {}
	if name != "-" {
		file, err := Await(ctx, func() (*os.File, error) { return os.Open(name) }) //nolint:gosec // the operator names it
		if err != nil {
			return nil, err
		}
		source, release = file, func() { file.Close() }
	}
	ctx, cancel := context.WithCancel(ctx)
	f := &File{Name: name, chunks: make(chan chunk), done: ctx.Done(), stop: func() { cancel(); release() }}
	if file, ok := source.(*os.File); ok {
		info, err := file.Stat()
		if err == nil && info.IsDir() {
			err = fmt.Errorf("%s is a directory: name a file in it", name)
		}
		if err != nil {
			f.Close()
			return nil, err
		}
	}
	go f.pump(source)
	return f, nil
}

// Await returns the result of read, or an error as soon as ctx ends. Nothing can cancel a read from a terminal or the opening of a
// named pipe, so read may continue until the process exits.
func Await[T any](ctx context.Context, read func() (T, error)) (T, error) {
	var value, none T
	done := make(chan error, 1)
	go func() {
		var err error
		value, err = read()
		done <- err
	}()
	select {
	case err := <-done:
		return value, err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

func (f *File) pump(source io.Reader) {
	buffer := make([]byte, 64<<10)
	for {
		n, err := source.Read(buffer)
		select {
		case f.chunks <- chunk{bytes.Clone(buffer[:n]), err}:
		case <-f.done:
			return
		}
		if err != nil {
			return
		}
	}
}

func (f *File) Read(p []byte) (int, error) {
	for len(f.ahead.data) == 0 {
		if f.ahead.err != nil {
			return 0, f.ahead.err
		}
		select {
		case f.ahead = <-f.chunks:
		case <-f.done:
			return 0, context.Canceled
		}
	}
	n := copy(p, f.ahead.data)
	f.ahead.data = f.ahead.data[n:]
	return n, nil
}

// Close releases the file. It leaves stdin open.
func (f *File) Close() { f.stop() }
