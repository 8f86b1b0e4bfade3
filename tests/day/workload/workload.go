// Package workload has the clients that run beside the canary.
//
// Each workload is a process, so that its garbage collection and its CPU use do not delay the
// relays. It prepares its topics, prints "ready", and begins when it receives a line. Its last line
// of output is its result or, if it exits with 1, the reason.
package workload

import (
	"context"
	"fmt"
	"math"
	"os"
	"sync"
	"time"

	"day/process"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Ready is the line that ends the preparation.
const Ready = "ready"

// Config is the argument of a workload's process.
type Config struct {
	Name            string
	Bootstrap       []string
	DirectAddresses []string
	// TLSAddress is a listener of the first node, whose certificate is in the file KeyStore.
	TLSAddress, KeyStore string
	// Binary runs `trialog status`. It is empty in a day of Apache Kafka.
	Binary string
	// JavaAddress is where java/Consumers.java listens.
	JavaAddress string
	// Duration applies to the workloads that have no fixed amount of work.
	Duration time.Duration
	// Scale multiplies the number of clients, or else the amount of data.
	Scale float64
	// LoadBytesPerSecond is the rate of the base load.
	LoadBytesPerSecond float64
	// HasRestarts is set if nodes restart meanwhile.
	HasRestarts bool
	// KeepsState is set if topics and groups must remain, so that a later restart loads them.
	KeepsState bool
}

var workloads = map[string]func(*run) string{
	"setup":             setup,
	"base-load":         baseLoad,
	"capacity":          capacity,
	"quiet":             quiet,
	"slow-consumers":    slowConsumers,
	"lagging-consumers": laggingConsumers,
	"huge-record":       hugeRecord,
	"slow-producers":    slowProducers,
	"reconnects":        reconnects,
	"many-groups":       manyGroups,
	"rebalances":        rebalances,
	"monitoring":        monitoring,
	"large-records":     largeRecords,
	"compaction":        compaction,
	"new-replica":       newReplica,
	"retention":         retention,
	"topic-churn":       topicChurn,
	"producer-churn":    producerChurn,
	"transactional-ids": transactionalIDs,
	"random-groups":     randomGroups,
	"paused-consumers":  pausedConsumers,
	"frozen-clients":    frozenClients,
	"fast-producers":    fastProducers,
	"tls-producers":     tlsProducers,
	"large-commits":     largeCommits,
	"large-joins":       largeJoins,
}

// No request is cancelled: the parent kills a workload that takes too long.
var ctx = context.Background()

// Main is the entry point of a workload's process.
func Main(config Config) {
	r := &run{Config: config}
	r.client = r.newClient()
	r.admin = kadm.NewClient(r.client)
	r.admin.SetTimeoutMillis(int32(process.Timeout.Milliseconds()))
	fmt.Println(workloads[config.Name](r))
}

type run struct {
	Config
	client  *kgo.Client
	admin   *kadm.Client
	beganAt time.Time
}

func quiet(r *run) string {
	r.begin()
	time.Sleep(r.Duration)
	return ""
}

// begin ends the preparation, and waits for the other workloads of the phase.
func (r *run) begin() {
	fmt.Println(Ready)
	must(os.Stdin.Read(make([]byte, 1)))
	r.beganAt = time.Now()
}

func (r *run) elapsedSeconds() float64 { return time.Since(r.beganAt).Seconds() }

func (r *run) isOver() bool { return time.Since(r.beganAt) >= r.Duration }

func (r *run) scaled(count int) int { return int(math.Ceil(float64(count) * r.Scale)) }

// repeat calls step at least once, and at most once per interval. It returns the number of calls.
func (r *run) repeat(interval time.Duration, step func(index int)) (count int) {
	for ticks := time.Tick(interval); count == 0 || !r.isOver(); <-ticks {
		step(count)
		count++
	}
	return count
}

// uniqueName returns a name for a topic, a group or a client that no other run uses.
func (r *run) uniqueName(index int) string {
	return fmt.Sprintf("%s-%d-%d", r.Name, os.Getpid(), index)
}

func (r *run) newClient(options ...kgo.Opt) *kgo.Client {
	common := []kgo.Opt{kgo.SeedBrokers(r.Bootstrap...), kgo.ClientID(r.Name)}
	return must(kgo.NewClient(append(common, options...)...))
}

func inParallel(count int, work func(index int)) {
	var group sync.WaitGroup
	for index := range count {
		group.Go(func() { work(index) })
	}
	group.Wait()
}

func fail(format string, arguments ...any) {
	fmt.Printf(format+"\n", arguments...)
	os.Exit(1)
}

func check(err error) {
	if err != nil {
		fail("%v", err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func eventually(attempt func() error) { check(process.Retry(attempt)) }

// firstError returns the error of an admin request, or else that of one of its parts.
func firstError[T interface{ Error() error }](responses T, err error) error {
	if err != nil {
		return err
	}
	return responses.Error()
}
