package main

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"fmt"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A mix says how a workload differs from plain jobs on one shard, which is the zero value.
type mix struct {
	name string

	// The jobs.
	idempotent, unique              bool
	queues, fairnessKeys, sequences int
	payloadBytes                    int

	// The limits of each queue.
	concurrency, rate, keyConcurrency uint32

	// The application.
	failPercent int
	logs, wait  bool

	// The cluster.
	nodes, shards            int
	packed, follower, secure bool
}

var mixes = []mix{
	{name: "plain"},
	{name: "one-node", nodes: 1},
	{name: "idempotency", idempotent: true},
	{name: "unique", unique: true},
	{name: "concurrency", concurrency: 100_000},
	{name: "rate", rate: 1_000_000},
	{name: "queues", queues: 200},
	{name: "fairness", fairnessKeys: 5000},
	{name: "key-concurrency", fairnessKeys: 2000, keyConcurrency: 1},
	{name: "sequences", sequences: 2000},
	{name: "payload", payloadBytes: 8 << 10},
	{name: "retries", failPercent: 10},
	{name: "logs", logs: true},
	{name: "wait", wait: true},
	{name: "shards4", shards: 4},
	{name: "shards16", shards: 16},
	{name: "shards16-packed", shards: 16, packed: true},
	{name: "nodes6", nodes: 6, shards: 12},
	{name: "nodes9", nodes: 9, shards: 18},
	{name: "follower", follower: true},
	{name: "secure", secure: true},
	{
		name: "production", idempotent: true, queues: 10, fairnessKeys: 500, payloadBytes: 1 << 10,
		concurrency: 100_000, failPercent: 2, logs: true, follower: true, secure: true,
	},
}

const (
	plainPayloadBytes = 100
	queuesPerWorker   = 20
)

// job returns the job with the given number, which is also the start of its payload.
func (m mix) job(n int) client.Job {
	job := client.Job{Queue: m.queue(n), Payload: make([]byte, max(m.payloadBytes, plainPayloadBytes))}
	rand.Read(job.Payload)
	binary.BigEndian.PutUint32(job.Payload, uint32(n))
	if m.idempotent {
		job.IdempotencyKey = rand.Text()
	}
	if m.unique {
		job.UniqueKey = rand.Text()
	}
	if m.fairnessKeys > 0 { // every key occurs in every queue
		job.FairnessKey = fmt.Sprint("customer-", n/max(m.queues, 1)%m.fairnessKeys)
	}
	if m.sequences > 0 {
		job.SequenceKey = fmt.Sprint("order-", n%m.sequences)
	}
	return job
}

func numberOf(e *client.Execution) int { return int(binary.BigEndian.Uint32(e.Payload)) }

// failsOnce reports whether the first attempt of job n fails. The factor spreads the failures out.
func (m mix) failsOnce(n int) bool { return n*37%100 < m.failPercent }

func (m mix) nodeCount() int { return cmp.Or(m.nodes, replicas) }

func (m mix) queue(n int) string { return fmt.Sprint("queue-", n%max(m.queues, 1)) }

// queuesOf returns the queues that a worker serves.
func (m mix) queuesOf(worker int) (names []string) {
	for i := range min(max(m.queues, 1), queuesPerWorker) {
		names = append(names, m.queue(worker*queuesPerWorker+i))
	}
	return names
}

// limitedQueues returns the queue settings that the mix needs.
func (m mix) limitedQueues() (queues []*carillonv1.Queue) {
	if m.concurrency+m.rate+m.keyConcurrency == 0 {
		return nil
	}
	for i := range max(m.queues, 1) {
		q := &carillonv1.Queue{Name: m.queue(i), Concurrency: m.concurrency, KeyConcurrency: m.keyConcurrency}
		if m.rate > 0 {
			q.StartRate = &carillonv1.Rate{Starts: m.rate}
		}
		queues = append(queues, q)
	}
	return queues
}
