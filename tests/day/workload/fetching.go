// Consumers whose responses need much memory.

package workload

import (
	"fmt"
	"slices"
	"time"

	"day/cluster"

	"github.com/twmb/franz-go/pkg/kgo"
)

// slowConsumers is not scaled, because it costs little. It requires no record: at this rate, a
// response of 50 MB takes longer than the phase.
func slowConsumers(r *run) string {
	const consumers, bytesPerSecond = 8, 2_000_000
	fleet := r.newFleet(backlogTopic, librdkafka, java, franzGo)
	defer fleet.stop()
	r.begin()
	for index := range consumers {
		fleet.add(cluster.SlowClientID(r.uniqueName(index), bytesPerSecond), "")
	}
	time.Sleep(r.Duration)
	var megabytes []int64
	for _, consumer := range fleet.consumers {
		megabytes = append(megabytes, consumer.count.Load()*fillRecordBytes/1e6)
	}
	return fmt.Sprintf("%d to %d MB each", slices.Min(megabytes), slices.Max(megabytes))
}

func laggingConsumers(r *run) string {
	const bytesEach = 40_000_000
	fleet := r.newFleet(backlogTopic, librdkafka)
	r.begin()
	count := r.scaled(40)
	for index := range count {
		fleet.add(r.uniqueName(index), "")
	}
	inParallel(count, func(index int) {
		consumer := fleet.consumers[index]
		consumer.await(consumer.clientID, bytesEach/fillRecordBytes)
		consumer.stop()
	})
	return fmt.Sprintf("%d consumers in %.1f s", count, r.elapsedSeconds())
}

func hugeRecord(r *run) string {
	const recordBytes, maxBatchBytes = 10 << 20, 11 << 20
	topic := r.uniqueName(0)
	r.createTopic(topic, 1, balanced, fmt.Sprint("max.message.bytes=", maxBatchBytes))
	defer r.deleteTopics(topic)
	producer := r.newClient(kgo.DefaultProduceTopic(topic), kgo.ProducerBatchMaxBytes(maxBatchBytes))
	// A consumer that has received this record waits at the end of the log.
	check(producer.ProduceSync(ctx, kgo.SliceRecord(payload(1))).FirstErr())
	fleet := r.newFleet(topic, librdkafka, franzGo)
	defer fleet.stop()
	for index := range r.scaled(80) {
		fleet.add(r.uniqueName(index), "")
	}
	fleet.await(1)
	r.begin()
	check(producer.ProduceSync(ctx, kgo.SliceRecord(payload(recordBytes))).FirstErr())
	fleet.await(2)
	return fmt.Sprintf("%d consumers in %.1f s", len(fleet.consumers), r.elapsedSeconds())
}
