//go:build gate

package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

const (
	topicVariable = "CHECKOUT_TEST_TOPIC"
	racePatience  = 500 * time.Millisecond
)

// On a busy machine, so few payments can all have the same outcome.
func TestPaymentsRaceWithTheirTimeoutsAndKills(t *testing.T) { race(t, 100, 2) }

// TestMain runs a shop without its consumer, if race has started the process. Its listener is file 3, and it ends with its input.
func TestMain(m *testing.M) {
	if os.Getenv(topicVariable) == "" {
		os.Exit(m.Run())
	}
	useTopic(os.Getenv(topicVariable))
	config := pipeline.Config{Brokers: []string{os.Getenv("KAFKA_BROKER")}}
	config.Forwarder.Outbox.Lease, config.Upkeep.Mode = 2*time.Second, pipeline.UpkeepOff
	p, err := pipeline.Open(context.Background(), os.Getenv("DATABASE_URL")+"&pool_max_conns=8", config, watermill.NopLogger{})
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.FileListener(os.NewFile(3, "listener"))
	if err != nil {
		log.Fatal(err)
	}
	go func() { log.Fatal(http.Serve(listener, shop{p.DB(), p.Outbox(), racePatience}.routes())) }()
	go func() { log.Fatal(p.Run(context.Background())) }()
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func useTopic(name string) {
	placed.Topic, paid.Topic, timedOut.Topic, released.Topic, refundDue.Topic = name, name, name, name, name
}

// race pays each order within 100 ms of its timeout, while it kills the two processes that take the requests, fire and relay.
func race(t *testing.T, checkouts, kills int) (inTime int) {
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, tables)
	topic := testkit.Topic(t, 3)
	defer useTopic(placed.Topic)
	useTopic(topic)

	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	defer listener.Close()
	socket, err := listener.File()
	require.NoError(t, err)
	defer socket.Close()
	start := func() (kill func()) {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), topicVariable+"="+topic, "DATABASE_URL="+dsn, "KAFKA_BROKER="+testkit.Kafka(t)[0])
		cmd.ExtraFiles, cmd.Stderr = []*os.File{socket}, t.Output()
		_, err := cmd.StdinPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		kill = sync.OnceFunc(func() {
			require.NoError(t, cmd.Process.Kill())
			require.EqualError(t, cmd.Wait(), "signal: killed")
		})
		t.Cleanup(kill)
		return kill
	}
	shops := []func(){start(), start()}

	config := pipeline.Config{Brokers: testkit.Kafka(t), ConsumeOnly: true, Upkeep: pipeline.UpkeepConfig{Mode: pipeline.UpkeepOff}}
	p, err := pipeline.Open(t.Context(), dsn+"&pool_max_conns=6", config, watermill.NopLogger{})
	require.NoError(t, err)
	require.NoError(t, p.Consume(testkit.Group(t), handlers.ConsumerConfig{}, timedOut.On(shop{outbox: p.Outbox()}.release)))
	var running sync.WaitGroup
	defer running.Wait()
	defer func() { assert.NoError(t, p.Close()) }()
	running.Go(func() { assert.NoError(t, p.Run(context.Background())) })

	post := func(path, key string) (status int) {
		assert.Eventually(t, func() bool {
			answer, err := http.DefaultClient.Do(request("http://"+listener.Addr().String()+path, key, "tea"))
			if err != nil {
				return false
			}
			status = answer.StatusCode
			return answer.Body.Close() == nil && status != http.StatusServiceUnavailable
		}, time.Minute, time.Millisecond)
		return status
	}
	answers, next := make([]int, checkouts), make(chan int)
	var clients sync.WaitGroup
	for range 25 {
		clients.Go(func() {
			for n := range next {
				id := strconv.Itoa(n)
				assert.Equal(t, http.StatusCreated, post("/orders", id))
				var due time.Time
				if db.QueryRow("select due_at from millrace.outbox_timer where key = $1", id).Scan(&due) == nil { // or it has fired
					<-time.After(time.Until(due) + time.Duration(rand.IntN(201)-100)*time.Millisecond)
				}
				answers[n] = post("/orders/"+id+"/payment", id)
			}
		})
	}
	db.SetMaxOpenConns(4)
	for n := range checkouts {
		next <- n
		if every := checkouts / kills; n%every == every/2 {
			shops[n/every%2]()
			shops[n/every%2] = start()
		}
	}
	close(next)
	clients.Wait()
	require.Eventually(t, func() bool {
		return testkit.Scan[bool](t, db, `select not exists (select from orders where state = 'open')
			and not exists (select from millrace.outbox_status where state <> 'sent')`)
	}, 2*time.Minute, 50*time.Millisecond)

	onTopic := map[string]bool{}
	for _, record := range testkit.ReadTopic(t, topic) {
		for _, header := range record.Headers {
			if header.Key == "event_type" {
				onTopic[fmt.Sprintf("%s %s", record.Key, header.Value)] = true
			}
		}
	}
	for n, answer := range answers {
		require.Contains(t, []int{http.StatusOK, http.StatusGone}, answer)
		require.Equal(testkit.Promise(t), answer == http.StatusGone, onTopic[fmt.Sprint(n, " order.timed_out")], "order %d", n)
		require.Equal(testkit.Promise(t), answer == http.StatusOK, onTopic[fmt.Sprint(n, " order.paid")], "order %d", n)
		if answer == http.StatusOK {
			inTime++
		}
	}
	t.Logf("%d payments came in time, %d too late", inTime, checkouts-inTime)
	require.Equal(testkit.Promise(t), 10000-inTime, testkit.Scan[int](t, db, "select available from stock"))
	require.Zero(testkit.Promise(t), testkit.Scan[int](t, db, `select count(*) from (
		select from millrace.outbox group by aggregate_id having max(aggregate_version) <> count(*)) gaps`))
	return inTime
}
