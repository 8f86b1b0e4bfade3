// Package cluster runs the nodes of Trialog or Apache Kafka, and observes them from outside, in
// the same way for both systems.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"day/process"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Config describes the nodes.
type Config struct {
	// NodeCount is 1 or 3. A spare broker does not count.
	NodeCount int32
	IsKafka   bool
	Binary    string
	ClassPath string
	// DataDirs receive the data of the first nodes, in place of Home.
	DataDirs []string
	// Home receives the data, the properties and the logs.
	Home        string
	MemoryBytes int64
	// ParentCgroup holds the cgroups of the nodes. If it is empty, they get none.
	ParentCgroup string
	// HasTLS adds a listener with TLS to each node.
	HasTLS bool
	// Properties are lines of the form NAME=VALUE.
	Properties []string
}

// Cluster owns the processes, their cgroups and the relays in front of them.
type Cluster struct {
	config   Config
	client   *kgo.Client
	isrs     isrHistory
	recorder recorder
	voters   string

	// Only the day's goroutine adds nodes. The others read them with allNodes.
	mutex sync.Mutex
	nodes []*node
}

// New starts nothing yet.
func New(config Config) *Cluster {
	return &Cluster{config: config, isrs: isrHistory{partitions: map[partitionKey]replicaSets{}}}
}

// Start returns once all nodes serve clients. Call Close even if it fails.
func (c *Cluster) Start() (err error) {
	if c.config.HasTLS {
		if err := writeKeyStore(c.config.KeyStore()); err != nil {
			return err
		}
	}
	var voters []string
	for id := int32(1); id <= c.config.NodeCount; id++ {
		node, err := c.addNode()
		if err != nil {
			return err
		}
		voters = append(voters, fmt.Sprintf("%d@%s", id, node.relays[controllerListener]))
	}
	c.voters = strings.Join(voters, ",")
	failures := make([]error, len(c.nodes))
	var formats sync.WaitGroup
	for index, node := range c.nodes {
		formats.Go(func() { failures[index] = node.format(c.voters) })
	}
	formats.Wait()
	if err := errors.Join(failures...); err != nil {
		return err
	}
	for _, node := range c.nodes {
		if err := node.start(); err != nil {
			return err
		}
	}
	if c.client, err = kgo.NewClient(kgo.SeedBrokers(c.Bootstrap()...)); err != nil {
		return err
	}
	go func() {
		for range time.Tick(500 * time.Millisecond) {
			c.recorder.addUsage(c.Usage())
		}
	}()
	if c.config.ParentCgroup != "" {
		go c.watchCgroups()
	}
	return c.AwaitHealth()
}

// Close kills the nodes and removes their cgroups.
func (c *Cluster) Close() {
	for _, node := range c.allNodes() {
		node.close()
	}
}

// Bootstrap returns the advertised addresses, which are those of relays.
func (c *Cluster) Bootstrap() (addresses []string) {
	for _, node := range c.liveNodes() {
		addresses = append(addresses, node.relays[clientListener])
	}
	return addresses
}

// DirectAddresses returns where the nodes listen for clients.
func (c *Cluster) DirectAddresses() (addresses []string) {
	for _, node := range c.nodes {
		addresses = append(addresses, node.listeners[clientListener])
	}
	return addresses
}

// TLSAddress returns where the first node listens with TLS, or "". It has no relay.
func (c *Cluster) TLSAddress() string { return c.nodes[0].listeners[tlsListener] }

// AwaitHealth waits until each node reports the live brokers, and a complete ISR for every partition.
func (c *Cluster) AwaitHealth() error {
	for _, node := range c.liveNodes() {
		if err := process.Retry(func() error { return c.checkHealth(node) }); err != nil {
			return fmt.Errorf("node %d is not healthy: %w", node.id, err)
		}
	}
	for _, node := range c.liveNodes() {
		node.outages.end()
	}
	return nil
}

// RollingRestart restarts each node with SIGTERM, and then elects the preferred leaders.
func (c *Cluster) RollingRestart() error {
	for _, node := range c.nodes {
		if err := errors.Join(node.stop(), node.start()); err != nil {
			return err
		}
		if err := c.AwaitHealth(); err != nil {
			return err
		}
	}
	admin := kadm.NewClient(c.client)
	return process.Retry(func() error {
		_, err := admin.ElectLeaders(context.Background(), kadm.ElectPreferredReplica, nil)
		return err
	})
}

// TakeObservations returns what has happened since the previous call.
func (c *Cluster) TakeObservations() (Observations, error) {
	c.recorder.addUsage(c.Usage())
	observations := c.recorder.take()
	onChange := func(at time.Time, removed []int32) {
		observations.ISRChanges++
		for _, id := range removed {
			if !c.nodes[id-1].outages.includes(at) {
				observations.DroppedReplicas++
			}
		}
	}
	// Any one node may lag behind the others.
	for _, node := range c.nodes {
		directory := filepath.Join(node.dataDir(), "__cluster_metadata-0")
		if err := c.isrs.read(directory, onChange); err != nil {
			return observations, err
		}
	}
	return observations, nil
}

func (c *Cluster) addNode() (*node, error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	added, err := newNode(int32(len(c.nodes)+1), &c.config, &c.recorder)
	if err == nil {
		c.nodes = append(c.nodes, added)
	}
	return added, err
}

func (c *Cluster) allNodes() []*node {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return slices.Clone(c.nodes)
}

func (c *Cluster) liveNodes() []*node {
	return slices.DeleteFunc(c.allNodes(), (*node).isDead)
}

func (c *Cluster) checkHealth(node *node) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, c.client.Broker(int(node.id)))
	if err != nil {
		return err
	}
	if len(metadata.Brokers) != len(c.liveNodes()) {
		return fmt.Errorf("it reports %d brokers", len(metadata.Brokers))
	}
	for _, topic := range metadata.Topics {
		for _, partition := range topic.Partitions {
			if len(partition.ISR) < len(partition.Replicas) {
				return fmt.Errorf("%s-%d is under-replicated", *topic.Topic, partition.Partition)
			}
		}
	}
	return nil
}
