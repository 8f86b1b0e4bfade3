// A node dies for good, and Trialog's self-healing moves its replicas to a spare broker.

package cluster

import (
	"context"
	"fmt"
	"time"

	"day/process"

	"github.com/twmb/franz-go/pkg/kadm"
)

// The spare broker copies all data of the day, under a throttle.
const healingTimeout = 10 * time.Minute

var healingProperties = []kadm.AlterConfig{
	{Name: "trialog.balance", Value: new("dead-brokers")},
	{Name: "trialog.balance.delay.ms", Value: new("1000")},
	// Other files may fill most of the machine's disk.
	{Name: "trialog.balance.min.free.percent", Value: new("0")},
}

// WhyNoHealing returns an empty reason if the nodes have self-healing.
func (c *Cluster) WhyNoHealing() string {
	if c.config.IsKafka {
		return "Apache Kafka does not replace a dead broker"
	}
	// An older release would store the properties without an error, but it lacks the command.
	if process.Command(c.config.Binary, "cluster", "balance", "--help").Run() != nil {
		return "this release has no self-healing"
	}
	return ""
}

// PrepareHealing starts an empty broker, and enables the replacement of dead ones.
func (c *Cluster) PrepareHealing() error {
	spare, err := c.addNode()
	if err != nil {
		return err
	}
	if err := spare.format(c.voters); err != nil {
		return err
	}
	if err := spare.start(); err != nil {
		return err
	}
	if err := c.AwaitHealth(); err != nil {
		return err
	}
	return process.Retry(func() error {
		results, err := kadm.NewClient(c.client).AlterBrokerConfigs(context.Background(), healingProperties)
		if err != nil {
			return err
		}
		return results[0].Err
	})
}

// KillAndAwaitHealing kills the third node, and waits until it is fenced and every ISR is complete
// without it.
func (c *Cluster) KillAndAwaitHealing() error {
	dead := c.nodes[c.config.NodeCount-1]
	dead.kill()
	if err := process.RetryFor(healingTimeout, func() error { return c.checkHealth(c.nodes[0]) }); err != nil {
		return fmt.Errorf("node %d was not replaced: %w", dead.id, err)
	}
	return nil
}
