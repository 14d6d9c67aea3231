package redis

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/redis/go-redis/v9"
)

const (
	pollInterval = 100 * time.Millisecond // of an empty stream, because a script cannot wait for a message
	retryDelay   = time.Second            // after a nack or an error

	// turn is how long a delivery keeps the group's other processes away, and so how long a dead process delays its consumer. It must
	// outlast your slowest handler with its retries. Otherwise a handler with NoTransaction runs again in another process.
	turn = 30 * time.Second
)

// oldest returns the group's oldest message that is not acknowledged. All processes read under one name, so a group has at most one
// pending message, and nothing can overtake it. Without the turn, each process would get that message.
var oldest = redis.NewScript(`
	local stream, turn, group, process = KEYS[1], KEYS[2], ARGV[1], ARGV[2]
	if (redis.call('GET', turn) or process) ~= process then return false end
	for _, from in ipairs({'0', '>'}) do -- the pending message, or else the next
		local read = redis.call('XREADGROUP', 'GROUP', group, group, 'COUNT', 1, 'STREAMS', stream, from)
		local entry = read and read[1][2][1]
		if entry then
			redis.call('SET', turn, process, 'PX', ARGV[3])
			return {entry[1], unpack(entry[2] or {})} -- a trimmed entry has no fields
		end
	end
	return false`)

// endTurn lets another process continue at once.
var endTurn = redis.NewScript(`return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0`)

// subscriber delivers the messages of a stream one at a time, in order, also through restarts and to several processes.
type subscriber struct {
	client         *redis.Client
	group, process string
	logger         watermill.LoggerAdapter

	open    context.Context //nolint:containedctx // it ends at Close
	close   context.CancelFunc
	running sync.WaitGroup
}

func newSubscriber(client *redis.Client, group string, logger watermill.LoggerAdapter) *subscriber {
	open, cancel := context.WithCancel(context.Background())
	return &subscriber{client: client, group: group, process: watermill.NewUUID(), logger: logger, open: open, close: cancel}
}

func (s *subscriber) Subscribe(ctx context.Context, stream string) (<-chan *message.Message, error) {
	if err := s.createGroup(ctx, stream); err != nil {
		return nil, fmt.Errorf("create the group %s: %w", s.group, err)
	}
	ctx, cancel := context.WithCancel(ctx)
	messages := make(chan *message.Message)
	s.running.Go(func() {
		defer close(messages)
		defer context.AfterFunc(s.open, cancel)()
		defer s.leave(ctx, stream)
		for ctx.Err() == nil {
			pause, err := s.deliver(ctx, stream, messages)
			if err != nil && redis.HasErrorPrefix(err, "NOGROUP") { // the stream was deleted, or Redis came back empty
				err = errors.Join(err, s.createGroup(ctx, stream))
			}
			if err != nil && ctx.Err() == nil {
				s.logger.Error("Cannot read from Redis", err, watermill.LogFields{"topic": stream, "consumer": s.group})
			}
			select {
			case <-time.After(pause):
			case <-ctx.Done():
			}
		}
	})
	return messages, nil
}

func (s *subscriber) turnKey(stream string) string { return "{" + stream + "}:turn:" + s.group }

func (s *subscriber) leave(ctx context.Context, stream string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	if err := endTurn.Run(ctx, s.client, []string{s.turnKey(stream)}, s.process).Err(); err != nil {
		s.logger.Error("Cannot end the turn, so other processes wait until it expires", err, watermill.LogFields{"topic": stream, "consumer": s.group})
	}
}

func (s *subscriber) createGroup(ctx context.Context, stream string) error {
	if err := s.client.XGroupCreateMkStream(ctx, stream, s.group, "0").Err(); !redis.HasErrorPrefix(err, "BUSYGROUP") {
		return err
	}
	return nil
}

// deliver passes one message on and waits for its verdict. It returns the pause before the next.
func (s *subscriber) deliver(ctx context.Context, stream string, messages chan<- *message.Message) (time.Duration, error) {
	entry, err := oldest.Run(ctx, s.client, []string{stream, s.turnKey(stream)}, s.group, s.process, turn.Milliseconds()).StringSlice()
	if errors.Is(err, redis.Nil) {
		return pollInterval, nil
	}
	if err != nil {
		return retryDelay, err
	}
	id, msg := entry[0], decode(entry[0], entry[1:])
	handling, cancel := context.WithCancel(ctx)
	defer cancel()
	msg.SetContext(handling)
	select {
	case messages <- msg:
	case <-ctx.Done():
		return 0, nil
	}
	select {
	case <-msg.Acked():
		return 0, s.client.XAck(ctx, stream, s.group, id).Err()
	case <-msg.Nacked():
		return retryDelay, nil
	case <-ctx.Done():
		return 0, nil
	}
}

// decode passes an entry that Watermill did not write on without an event id. It becomes a dead letter, and does not block its stream.
func decode(id string, fields []string) *message.Message {
	values := map[string]any{}
	for i := 0; i+1 < len(fields); i += 2 {
		values[fields[i]] = fields[i+1]
	}
	msg, err := redisstream.DefaultMarshallerUnmarshaller{}.Unmarshal(values)
	if err != nil {
		return message.NewMessage(id, fmt.Appendf(nil, "%q", fields))
	}
	return msg
}

// Close leaves the client open.
func (s *subscriber) Close() error {
	s.close()
	s.running.Wait()
	return nil
}
