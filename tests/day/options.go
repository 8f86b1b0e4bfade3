// The command line.

package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"

	"day/cluster"
)

const usage = `usage: tests/chore bench day [OPTION...] [PHASE...]

Runs a production day against three nodes, and prints a Markdown table. Exits with 1 if a record is
lost, a client fails or is disconnected, a running replica leaves an ISR, or a node crashes or
exceeds its memory. TRIALOG_BINARY selects the binary, and KAFKA_OPTS adds options to Kafka's JVM.
It needs Go, Java, kcat and Kafka's jars.

Phases (default: all of these)
%s
Further phases
%s
Options
`

type options struct {
	cluster                                cluster.Config
	phases                                 []phase
	seconds, warmUpSeconds, minutes, scale float64
	loadMegabytesPerSecond                 float64
	canaryRecordsPerSecond                 int
	niceness                               int
	keep                                   string
	disks                                  []string
}

func parseOptions() (o options, err error) {
	flag.Usage = func() {
		fmt.Fprintf(flag.CommandLine.Output(), usage, describePhases(fullDay), describePhases(extraPhases))
		flag.PrintDefaults()
	}
	flag.BoolVar(&o.cluster.IsKafka, "kafka", false, "measure Apache Kafka")
	nodeCount := flag.Int("nodes", 3, "the `number` of nodes: 3, or 1 for phases that move no replica")
	memoryMiB := flag.Int64("memory", 1024, "the memory limit of each node, in `MiB`")
	flag.StringVar(&o.cluster.ParentCgroup, "cgroup", cluster.CurrentCgroup(),
		"create the cgroups of the nodes in this `directory`; if empty, create none")
	flag.Float64Var(&o.loadMegabytesPerSecond, "load", 8, "the base load in `MB/s`: half of what Kafka reaches in the phase capacity")
	flag.Float64Var(&o.seconds, "seconds", 6, "the length of an ordinary phase")
	flag.IntVar(&o.canaryRecordsPerSecond, "canary-rate", 20, "the `records` that the canary writes each second")
	flag.Float64Var(&o.warmUpSeconds, "warm-up", 30, "the `seconds` of base load before the first phase")
	flag.Float64Var(&o.scale, "scale", 1, "a `factor` for the size of each workload")
	flag.Float64Var(&o.minutes, "minutes", 0, "repeat the phases for this long; those that stop nodes run once, at the end")
	flag.IntVar(&o.niceness, "nice", 5, "the niceness of the workloads, which would have machines of their own")
	flag.StringVar(&o.keep, "keep", "", "keep the data and the logs in this new `directory`")
	flag.Func("disk", "keep the next node's data in this `directory`, such as a limited disk; repeatable", func(directory string) error {
		o.disks = append(o.disks, directory)
		return nil
	})
	lagSeconds := flag.Int("replica-lag", 10, "the `seconds` after which a lagging replica leaves the ISR")
	flag.Func("X", "a broker property, as `NAME=VALUE`", func(property string) error {
		if !strings.Contains(property, "=") {
			return errors.New("expected NAME=VALUE")
		}
		o.cluster.Properties = append(o.cluster.Properties, property)
		return nil
	})
	var names []string
	for flag.Parse(); flag.NArg() > 0; flag.CommandLine.Parse(flag.Args()[1:]) {
		names = append(names, flag.Arg(0))
	}
	if *memoryMiB <= 0 || o.canaryRecordsPerSecond <= 0 || o.scale <= 0 || o.seconds <= 0 || o.loadMegabytesPerSecond < 0 {
		return o, errors.New("--memory, --canary-rate, --scale and --seconds must be positive, and --load at least 0")
	}
	if *nodeCount != 1 && *nodeCount != 3 {
		return o, errors.New("--nodes must be 1 or 3")
	}
	if len(names) == 0 {
		names = namesOf(fullDay)
	}
	o.cluster.NodeCount = int32(*nodeCount)
	o.cluster.MemoryBytes = *memoryMiB << 20
	o.cluster.Binary = cmp.Or(os.Getenv("TRIALOG_BINARY"), "target/release/trialog")
	lag := fmt.Sprint("replica.lag.time.max.ms=", *lagSeconds*1000)
	o.cluster.Properties = append([]string{lag}, o.cluster.Properties...)
	o.phases, err = findPhases(names, *nodeCount)
	o.cluster.HasTLS = slices.Contains(namesOf(o.phases), "tls-producers")
	return o, err
}
