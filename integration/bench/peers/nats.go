package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"
)

// NATS stores jobs in a JetStream work queue. A scheduled job is a message with a subject of its own, which the server publishes
// again on natsDueSubject when it is due.
const (
	natsReplicas   = 3
	natsStream     = "JOBS"
	natsConsumer   = "WORKERS"
	natsDueSubject = "run"
	natsTimeout    = 30 * time.Second

	// serveNATSCommand makes this program run as a NATS server, so that each server is a process and nothing has to be installed.
	serveNATSCommand = "serve-nats"

	natsConfig = `
server_name: n%[1]d
listen: %[2]q
jetstream { store_dir: n%[1]d, sync_interval: always, max_file_store: 64GB, max_memory_store: 1GB }
cluster { name: peers, listen: %[3]q, routes: ["nats://%[4]s"] }
`
)

func serveNATS(config string) error {
	var options server.Options
	if err := options.ProcessConfigString(config); err != nil {
		return err
	}
	s, err := server.NewServer(&options)
	if err != nil {
		return err
	}
	s.ConfigureLogger()
	s.Start()
	s.WaitForShutdown()
	return nil
}

func startNATS(ctx context.Context, group *servers) (dialer, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	addresses, err := loopbackAddresses(2 * natsReplicas)
	if err != nil {
		return nil, err
	}
	cluster, routes := &natsCluster{addresses: addresses[:natsReplicas]}, addresses[natsReplicas:]
	for i, address := range cluster.addresses {
		config := fmt.Sprintf(natsConfig, i, address, routes[i], strings.Join(routes, `", "nats://`))
		if err := group.start(self, serveNATSCommand, config); err != nil {
			return nil, err
		}
	}
	return cluster.dial, awaitReady(ctx, cluster.createQueue)
}

// natsCluster distributes connections evenly over the servers.
type natsCluster struct {
	addresses []string
	next      int
}

func (c *natsCluster) connect() (jetstream.JetStream, error) {
	c.next = (c.next + 1) % len(c.addresses)
	conn, err := nats.Connect(c.addresses[c.next], nats.Timeout(natsTimeout))
	if err != nil {
		return nil, err
	}
	return jetstream.New(conn, jetstream.WithDefaultTimeout(natsTimeout))
}

func (c *natsCluster) createQueue(ctx context.Context) error {
	js, err := c.connect()
	if err != nil {
		return err
	}
	defer js.Conn().Close()
	stream, err := js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{
		Name: natsStream, Subjects: []string{"at.*", natsDueSubject}, Replicas: natsReplicas,
		Retention: jetstream.WorkQueuePolicy, Storage: jetstream.FileStorage, Duplicates: time.Second,
		AllowMsgSchedules: true, AllowRollup: true, AllowAtomicPublish: true, AllowMsgTTL: true,
	})
	if err != nil {
		return err
	}
	_, err = stream.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{
		Durable: natsConsumer, FilterSubject: natsDueSubject, Replicas: natsReplicas,
		AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 50_000,
	})
	return err
}

func (c *natsCluster) dial(_ context.Context, p profile) (connection, error) {
	poolSize := 1
	if p == largeProcess {
		poolSize = concurrentBatches
	}
	conn := natsConnection{profile: p}
	for range poolSize {
		js, err := c.connect()
		if err != nil {
			conn.close()
			return nil, err
		}
		conn.pool = append(conn.pool, js)
	}
	return &conn, nil
}

type natsConnection struct {
	pool    []jetstream.JetStream
	profile profile
	batches atomic.Int64
}

func natsMessage(j job) *nats.Msg {
	m := &nats.Msg{Subject: natsDueSubject, Header: nats.Header{}, Data: []byte(payload(j.id))}
	if !j.due.IsZero() {
		m.Subject = "at." + strconv.Itoa(j.id)
		m.Header.Set("Nats-Schedule", "@at "+j.due.UTC().Format(time.RFC3339Nano))
		m.Header.Set("Nats-Schedule-Target", natsDueSubject)
	}
	return m
}

func (c *natsConnection) create(ctx context.Context, j job) error {
	_, err := c.pool[j.id%len(c.pool)].PublishMsg(ctx, natsMessage(j))
	return err
}

// createBatch publishes an atomic batch, of which only the last message is acknowledged.
func (c *natsConnection) createBatch(ctx context.Context, jobs []job) (err error) {
	batch := int(c.batches.Add(1))
	js := c.pool[batch%len(c.pool)]
	for i, j := range jobs {
		m := natsMessage(j)
		m.Header.Set("Nats-Batch-Id", strconv.Itoa(batch))
		m.Header.Set("Nats-Batch-Sequence", strconv.Itoa(i+1))
		if i < len(jobs)-1 {
			err = js.Conn().PublishMsg(m)
		} else {
			m.Header.Set("Nats-Batch-Commit", "1")
			_, err = js.PublishMsg(ctx, m)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *natsConnection) work(ctx context.Context, handle func(string)) error {
	consumers, ctx := errgroup.WithContext(ctx)
	for _, js := range c.pool {
		consumers.Go(func() error { return c.consume(ctx, js, handle) })
	}
	return consumers.Wait()
}

// consume does less than the other systems' workers: it prefetches, and does not wait until an acknowledgement is stored.
func (c *natsConnection) consume(ctx context.Context, js jetstream.JetStream, handle func(string)) error {
	consumer, err := js.Consumer(ctx, natsStream, natsConsumer)
	if err != nil {
		return err
	}
	var handlers errgroup.Group
	handlers.SetLimit(c.profile.slots())
	subscription, err := consumer.Consume(func(m jetstream.Msg) {
		process := func() error {
			handle(string(m.Data()))
			return m.Ack()
		}
		if c.profile == largeProcess {
			_ = process() // its handler is empty, so a goroutine would only slow NATS down
		} else {
			handlers.Go(process)
		}
	}, jetstream.PullMaxMessages(c.profile.slots()))
	if err != nil {
		return err
	}
	closed := subscription.Closed()
	<-ctx.Done()
	subscription.Stop()
	<-closed
	return handlers.Wait()
}

func (c *natsConnection) close() {
	for _, js := range c.pool {
		js.Conn().Close()
	}
}
