// Creating, filling and deleting topics.

package workload

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// Canary names the canary's topic and its group.
	Canary           = "canary"
	canaryPartitions = 200
	// One node leads all partitions of the backlog, so that a fetch can return 50 MB.
	backlogTopic      = "backlog"
	backlogPartitions = 50
	backlogBytes      = 150_000_000
	fillRecordBytes   = 50_000
	fillBatchBytes    = 256 << 10
)

// A placement returns the replicas of a partition, the leader first.
type placement func(partition int32) []int32

func balanced(partition int32) []int32 {
	return []int32{partition%3 + 1, (partition+1)%3 + 1, (partition+2)%3 + 1}
}

func ledByFirstNode(int32) []int32 { return balanced(0) }

func onlyOnFirstNode(int32) []int32 { return []int32{1} }

// setup creates the topics that last all day.
func setup(r *run) string {
	r.begin()
	r.createTopic(Canary, canaryPartitions, balanced)
	r.createTopic(backlogTopic, backlogPartitions, ledByFirstNode)
	r.fill(backlogTopic, backlogPartitions, backlogBytes)
	return ""
}

func topicChurn(r *run) string {
	r.begin()
	topics := make([]string, r.scaled(20))
	rounds := r.repeat(500*time.Millisecond, func(round int) {
		for index := range topics {
			topics[index] = r.uniqueName(round*len(topics) + index)
		}
		r.createTopics(topics, 1, balanced)
		r.deleteTopics(topics...)
	})
	return fmt.Sprintf("%d topics", rounds*len(topics))
}

// createTopic returns once all partitions have a leader. A config has the form NAME=VALUE.
func (r *run) createTopic(topic string, partitions int32, replicas placement, configs ...string) {
	r.createTopics([]string{topic}, partitions, replicas, configs...)
	r.awaitTopic(topic)
}

func (r *run) awaitTopic(topic string) {
	// kcat exits if the node that it contacts first does not know the topic yet.
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	for _, node := range r.client.SeedBrokers() {
		eventually(func() error {
			response, err := request.RequestWith(ctx, node)
			if err != nil {
				return err
			}
			return kerr.ErrorForCode(response.Topics[0].ErrorCode)
		})
	}
	r.endOffsets(topic)
}

func (r *run) createTopics(names []string, partitions int32, replicas placement, configs ...string) {
	if len(r.DirectAddresses) == 1 {
		replicas = onlyOnFirstNode
	}
	topic := kmsg.CreateTopicsRequestTopic{NumPartitions: -1, ReplicationFactor: -1}
	for partition := range partitions {
		topic.ReplicaAssignment = append(topic.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: partition, Replicas: replicas(partition)})
	}
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	request := kmsg.NewPtrCreateTopicsRequest()
	for _, topic.Topic = range names {
		request.Topics = append(request.Topics, topic)
	}
	eventually(func() error {
		response, err := request.RequestWith(ctx, r.client)
		if err != nil {
			return err
		}
		for _, result := range response.Topics {
			if err := kerr.ErrorForCode(result.ErrorCode); err != nil && err != kerr.TopicAlreadyExists {
				return fmt.Errorf("creating %s: %w", result.Topic, err)
			}
		}
		return nil
	})
}

func (r *run) deleteTopics(topics ...string) {
	eventually(func() error {
		results, err := r.admin.DeleteTopics(ctx, topics...)
		for _, result := range results {
			if result.Err != nil && !errors.Is(result.Err, kerr.UnknownTopicOrPartition) {
				return fmt.Errorf("deleting %s: %w", result.Topic, result.Err)
			}
		}
		return err
	})
}

// fill writes as fast as it can, in batches that are small enough to fill a fetch response.
func (r *run) fill(topic string, partitions int32, bytes int) {
	producer := r.newClient(kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(fillBatchBytes),
		kgo.MaxBufferedBytes(8<<20))
	defer producer.Close()
	for index := range int32(bytes / fillRecordBytes) {
		record := &kgo.Record{Topic: topic, Partition: index % partitions, Value: payload(fillRecordBytes)}
		producer.Produce(ctx, record, requireSuccess)
	}
	check(producer.Flush(ctx))
}

func (r *run) endOffsets(topic string) (offsets kadm.ListedOffsets) {
	eventually(func() (err error) {
		offsets, err = r.admin.ListEndOffsets(ctx, topic)
		return firstError(offsets, err)
	})
	return offsets
}

func sum(offsets kadm.ListedOffsets) (total int) {
	offsets.Each(func(listed kadm.ListedOffset) { total += int(listed.Offset) })
	return total
}
