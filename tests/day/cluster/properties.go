// The properties of a node, which are the same for both systems.

package cluster

import (
	"fmt"
	"slices"
	"strings"
)

var commonProperties = []string{
	"listener.security.protocol.map=CLIENTS:PLAINTEXT,BROKERS:PLAINTEXT,CONTROLLER:PLAINTEXT,TLS:SSL",
	"controller.listener.names=CONTROLLER",
	"inter.broker.listener.name=BROKERS",
	"auto.create.topics.enable=false",
	// The day lasts minutes, so background work must begin within seconds.
	"group.initial.rebalance.delay.ms=0",
	"log.cleaner.backoff.ms=1000",
	"log.initial.task.delay.ms=1000",
	"log.retention.check.interval.ms=2000",
	"log.segment.delete.delay.ms=1000",
}

func (n *node) properties(voters string) string {
	roles := "broker"
	listeners := []string{clientListener, brokerListener}
	if n.id <= n.config.NodeCount {
		roles += ",controller"
		listeners = append(listeners, controllerListener)
	}
	advertised := endpoints(n.relays, clientListener, brokerListener)
	if n.config.HasTLS {
		listeners = append(listeners, tlsListener)
		advertised += "," + endpoints(n.listeners, tlsListener)
	}
	specific := []string{
		"process.roles=" + roles,
		fmt.Sprint("node.id=", n.id),
		"log.dirs=" + n.dataDir(),
		"controller.quorum.voters=" + voters,
		"listeners=" + endpoints(n.listeners, listeners...),
		"advertised.listeners=" + advertised,
	}
	if n.config.HasTLS {
		specific = append(specific, "ssl.keystore.type=PEM", "ssl.keystore.location="+n.config.KeyStore())
	}
	if n.config.NodeCount == 1 {
		specific = append(specific, "offsets.topic.replication.factor=1",
			"transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1")
	} else {
		specific = append(specific, "min.insync.replicas=2")
	}
	if n.cgroup == "" && !n.config.IsKafka {
		specific = append(specific, fmt.Sprint("trialog.memory.bytes=", n.config.MemoryBytes))
	}
	return strings.Join(slices.Concat(commonProperties, specific, n.config.Properties), "\n") + "\n"
}

func endpoints(addresses map[string]string, names ...string) string {
	var items []string
	for _, name := range names {
		items = append(items, name+"://"+addresses[name])
	}
	return strings.Join(items, ",")
}
