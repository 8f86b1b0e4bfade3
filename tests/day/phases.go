// The schedule of the day.

package main

import (
	"fmt"
	"slices"
	"strings"
)

type phase struct {
	name, description string
	workloads         []string
	// Factors for the options --seconds and --scale.
	length, scale float64
	hasRestarts   bool
	// No phase can follow, because the workloads place their replicas on the first three nodes.
	killsNode bool
	// The workloads do not delete what they have created.
	keepsState bool
}

func (p phase) stopsNodes() bool { return p.hasRestarts || p.killsNode }

func (p phase) movesReplicas() bool {
	return p.killsNode || slices.Contains(p.workloads, "new-replica")
}

// single returns the phase that runs only the workload of the same name.
func single(name string, length float64, description string) phase {
	return phase{name: name, description: description, workloads: []string{name}, length: length, scale: 1}
}

// flood returns the phase that runs a workload at 200 times its size. Its length is only a timeout.
func flood(name, workload, description string) phase {
	return phase{name: name, description: description, workloads: []string{workload},
		length: 300, scale: 200, keepsState: true}
}

var ordinaryPhases = []phase{
	single("quiet", 2, "only the canary and the base load"),
	single("slow-consumers", 2.5, "8 consumers read a backlog of 50 partitions at 2 MB/s each"),
	single("lagging-consumers", 1, "40 kcat start together on that backlog"),
	single("huge-record", 1, "80 consumers wait for one record of 10 MiB"),
	single("slow-producers", 1, "30 producers send records of 1 MB at 250 kB/s each"),
	single("reconnects", 1, "5,000 idle connections reconnect at once"),
	single("many-groups", 1, "50 groups read one topic"),
	single("rebalances", 1, "half of a group's 12 members are replaced all the time"),
	single("monitoring", 1, "a tool polls every offset, group and log size 5 times a second"),
	single("large-records", 1, "8 records of 1 MB a second"),
	single("compaction", 1, "4 MB/s of updates to a compacted topic"),
	single("new-replica", 1, "400 MB get a third replica, without a throttle"),
	single("retention", 1, "DeleteRecords and retention remove 2.1 GB"),
	single("topic-churn", 1, "40 topics a second are created and deleted"),
	single("producer-churn", 1, "50 new idempotent producers a second write one record each"),
	single("transactional-ids", 1, "60 transactions on 200 partitions, each with a new id, beside new producers"),
	single("random-groups", 1, "100 consumers join groups with random ids, beside new applications"),
}

// These fill the sockets of one node. At a tenth of their size they would fill nothing.
var socketPhases = []phase{
	single("paused-consumers", 2, "17 fast consumers stop reading a fetch of 50 MB, beside another reader"),
	single("frozen-clients", 1, "60 clients freeze after a request for all metadata, beside `trialog status`"),
	single("fast-producers", 1, "128 producers send requests of 1 MB faster than the node writes them"),
}

// These come late, because a system without a limit on such state does not survive them.
var coordinatorPhases = []phase{
	single("large-joins", 1, "up to 1,100 joins with 900 kB for a protocol that is not chosen"),
	single("large-commits", 1, "up to 600 offset commits of 800 kB"),
}

var allWorkloads = namesOf(slices.Concat(ordinaryPhases, coordinatorPhases))

var fullDay = slices.Concat(ordinaryPhases, socketPhases, []phase{
	{name: "together", description: "all workloads of the day but the previous three at once, at a tenth of their size",
		workloads: allWorkloads, length: 2.5, scale: 0.1},
	{name: "restart", description: "a rolling restart", hasRestarts: true},
}, coordinatorPhases, []phase{
	{name: "dead-broker", description: "a node dies for good, and self-healing moves its replicas to a spare broker",
		killsNode: true},
})

var extraPhases = []phase{
	{name: "together-restart", description: "`together` during a rolling restart",
		workloads: allWorkloads, length: 5, scale: 0.1, hasRestarts: true},
	single("capacity", 3, "the base load as fast as possible; use it with --load 0"),
	single("tls-producers", 10, "5,500 producers with TLS send 300 kB at once"),
	flood("transaction-flood", "transactional-ids", "`transactional-ids` with 12,000 transactions, whose state remains"),
	flood("group-flood", "random-groups", "`random-groups` with 20,000 groups, which remain"),
}

func findPhases(names []string, nodeCount int) (phases []phase, err error) {
	known := slices.Concat(fullDay, extraPhases)
	for position, name := range names {
		index := slices.Index(namesOf(known), name)
		if index < 0 {
			return nil, fmt.Errorf("unknown phase %q: --help lists the phases", name)
		}
		if known[index].killsNode && position < len(names)-1 {
			return nil, fmt.Errorf("the phase %q kills a node for good: name it last", name)
		}
		if known[index].movesReplicas() && nodeCount == 1 {
			return nil, fmt.Errorf("the phase %q needs three nodes: with --nodes=1, name other phases", name)
		}
		phases = append(phases, known[index])
	}
	return phases, nil
}

func namesOf(phases []phase) (names []string) {
	for _, phase := range phases {
		names = append(names, phase.name)
	}
	return names
}

func describePhases(phases []phase) string {
	var text strings.Builder
	for _, phase := range phases {
		fmt.Fprintf(&text, "  %-18s %s\n", phase.name, phase.description)
	}
	return text.String()
}
