// Producers that are slow or short-lived, and the contents of records.

package workload

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"day/cluster"
	"day/process"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Just below the default limits of the clients.
const largeRecordBytes = 999_000

// slowProducers send requests that take four seconds to arrive.
func slowProducers(r *run) string {
	topic := r.uniqueName(0)
	r.createTopic(topic, 6, ledByFirstNode)
	defer r.deleteTopics(topic)
	r.begin()
	var acknowledged atomic.Int64
	inParallel(r.scaled(30), func(index int) {
		clientID := cluster.SlowClientID(r.uniqueName(index), 250_000)
		send := func(int) { r.produceWithKcat(clientID, topic) }
		if index%2 == 0 {
			producer := r.newClient(kgo.ClientID(clientID))
			defer producer.Close()
			send = func(int) { produceOne(producer, topic, largeRecordBytes) }
		}
		acknowledged.Add(int64(r.repeat(time.Second, send)))
	})
	r.requireStored(topic, int(acknowledged.Load()))
	return fmt.Sprintf("%d records", acknowledged.Load())
}

// producerChurn creates an idempotent producer for each record (KIP-936).
func producerChurn(r *run) string {
	topic := r.uniqueName(0)
	r.createTopic(topic, 6, balanced)
	defer r.deleteTopics(topic)
	r.begin()
	var acknowledged atomic.Int64
	inParallel(r.scaled(10), func(int) {
		r.repeat(200*time.Millisecond, func(int) {
			producer := r.newClient()
			defer producer.Close()
			produceOne(producer, topic, 100)
			acknowledged.Add(1)
		})
	})
	r.requireStored(topic, int(acknowledged.Load()))
	return fmt.Sprintf("%d producers", acknowledged.Load())
}

func (r *run) produceWithKcat(clientID, topic string) {
	kcat := process.Command(r.kcat(clientID, "-P", "-t", topic)...)
	kcat.Stdin = bytes.NewReader(append(bytes.Repeat([]byte("x"), largeRecordBytes), '\n'))
	kcat.Stderr = os.Stderr
	if err := kcat.Run(); err != nil {
		fail("kcat %s: %v", clientID, err)
	}
}

// requireStored permits duplicates, because librdkafka is not idempotent by default.
func (r *run) requireStored(topic string, acknowledged int) {
	if stored := sum(r.endOffsets(topic)); stored < acknowledged {
		fail("%s has %d of %d acknowledged records", topic, stored, acknowledged)
	}
}

func produceOne(producer *kgo.Client, topic string, recordBytes int) {
	requireSuccess(producer.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: payload(recordBytes)}).First())
}

func requireSuccess(record *kgo.Record, err error) {
	if err != nil {
		fail("writing to %s: %v", record.Topic, err)
	}
}

var randomBytes = sync.OnceValue(func() []byte {
	pool := make([]byte, 16<<20)
	rand.NewChaCha8([32]byte{}).Read(pool)
	return pool
})

// payload returns bytes that do not compress. The caller must not change them.
func payload(size int) []byte {
	pool := randomBytes()
	return pool[rand.N(len(pool)-size):][:size]
}
