// Prints the results as Markdown, and decides whether the day has passed. No latency fails it.

package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"day/cluster"
)

type result struct {
	cluster.Observations
	name, summary string
	// With the preparation and the recovery.
	duration time.Duration
	canary   samples
}

type report struct {
	memoryBytes int64
	// The end-to-end p99 of the latest quiet phase, or zero.
	quiet    time.Duration
	rounds   [][]any
	failures []string
	// The resident bytes of each node after each round.
	resident [][]int64
}

func newReport(options options) *report {
	config := options.cluster
	system := config.Binary
	if config.IsKafka {
		system = "Apache Kafka"
	}
	nodes := fmt.Sprintf("%d nodes with %d MiB each", config.NodeCount, config.MemoryBytes>>20)
	if config.NodeCount == 1 {
		nodes = fmt.Sprintf("1 node with %d MiB", config.MemoryBytes>>20)
	}
	limit := "in a cgroup"
	if config.ParentCgroup == "" {
		limit = "without a cgroup"
	}
	fmt.Printf("%s: %s, %s; base load %g MB/s; scale %g. Latencies are the canary's p99 in ms.\n",
		system, nodes, limit, options.loadMegabytesPerSecond, options.scale)
	return &report{memoryBytes: config.MemoryBytes}
}

func (r *report) beginTable() {
	printHeader("Phase", "Seconds", "Write", "Commit", "End to end", "× quiet", "Errors", "ISR changes",
		"Dropped replicas", "Disconnections", "Crashes", "Peak MiB", "Cgroup MiB", "Socket MiB",
		"Descriptors", "Workload")
}

func (r *report) addPhase(result result) {
	canary := result.canary
	if result.name == "quiet" {
		r.quiet = p99(canary.reads)
	}
	ratio := "-"
	if r.quiet > 0 && len(canary.reads) > 0 {
		ratio = fmt.Sprintf("%.1f", float64(p99(canary.reads))/float64(r.quiet))
	}
	printRow(result.name, result.duration.Round(time.Second).Seconds(),
		formatP99(canary.writes), formatP99(canary.commits), formatP99(canary.reads), ratio,
		len(canary.errors), result.ISRChanges, result.DroppedReplicas, len(result.Disconnected),
		len(result.Crashes), result.PeakBytes>>20, formatMiB(result.PeakCgroupBytes),
		formatMiB(result.PeakSocketBytes), result.PeakDescriptors, result.summary)
	r.check(result)
}

func (r *report) check(result result) {
	requireNone := func(kind string, events []string) {
		if len(events) > 0 {
			r.addFailure(result.name, fmt.Errorf("%s: %d, the first: %s", kind, len(events), events[0]))
		}
	}
	requireNone("crashes", result.Crashes)
	requireNone("errors of the canary", result.canary.errors)
	requireNone("disconnections", result.Disconnected)
	if result.DroppedReplicas > 0 {
		r.addFailure(result.name, fmt.Errorf("running replicas that left an ISR: %d", result.DroppedReplicas))
	}
	if result.PeakBytes > r.memoryBytes {
		r.addFailure(result.name, fmt.Errorf("a node used %d MiB", result.PeakBytes>>20))
	}
	if result.PeakCgroupBytes > r.memoryBytes {
		r.addFailure(result.name, fmt.Errorf("a node used %d MiB with its sockets", result.PeakCgroupBytes>>20))
	}
}

// addFailure ignores nil.
func (r *report) addFailure(subject string, err error) {
	if err != nil {
		r.failures = append(r.failures, fmt.Sprintf("- %s: %v", subject, err))
	}
}

func (r *report) addRound(elapsed time.Duration, usages []cluster.Usage) {
	var memory, descriptors []string
	for node, usage := range usages {
		if node == len(r.resident) {
			r.resident = append(r.resident, nil)
		}
		r.resident[node] = append(r.resident[node], usage.ResidentBytes)
		memory = append(memory, fmt.Sprint(usage.ResidentBytes>>20))
		descriptors = append(descriptors, fmt.Sprint(usage.Descriptors))
	}
	row := []any{len(r.rounds) + 1, elapsed.Round(time.Second), strings.Join(memory, ", "), strings.Join(descriptors, ", ")}
	r.rounds = append(r.rounds, row)
	fmt.Printf("\nAfter round %v, at %v: %v MiB; %v descriptors.\n", row...)
}

// checkLevelMemory fails if a node stays a tenth above its peak in the first third of the rounds
// throughout the last third. A single high figure is memory that the allocator has yet to return.
func (r *report) checkLevelMemory() {
	const minRounds = 4
	for node, bytes := range r.resident {
		if len(bytes) < minRounds {
			fmt.Printf("\nThe growth of memory is not checked: that needs %d rounds.\n", minRounds)
			return
		}
		third := (len(bytes) + 2) / 3
		early, late := slices.Max(bytes[:third]), slices.Min(bytes[len(bytes)-third:])
		if late > early+early/10 {
			r.addFailure("memory", fmt.Errorf("node %d has grown from %d to %d MiB", node+1, early>>20, late>>20))
		}
	}
}

func (r *report) finish() error {
	r.checkLevelMemory()
	if len(r.rounds) > 0 {
		printHeader("Round", "Time", "Resident MiB by node", "Descriptors by node")
		for _, row := range r.rounds {
			printRow(row...)
		}
	}
	if len(r.failures) > 0 {
		fmt.Printf("\nFailures:\n\n%s\n", strings.Join(r.failures, "\n"))
		return errors.New("the day failed; --keep preserves the logs")
	}
	fmt.Println("\nThe day passed.")
	return nil
}

// p99 uses the nearest rank. It is zero without samples.
func p99(latencies []time.Duration) time.Duration {
	if len(latencies) == 0 {
		return 0
	}
	slices.Sort(latencies)
	return latencies[(len(latencies)*99+99)/100-1]
}

func formatP99(latencies []time.Duration) string {
	if len(latencies) == 0 {
		return "-"
	}
	return fmt.Sprint(p99(latencies).Round(time.Millisecond).Milliseconds())
}

func formatMiB(bytes int64) string {
	if bytes == 0 {
		return "-"
	}
	return fmt.Sprint(bytes >> 20)
}

func printHeader(titles ...any) {
	fmt.Println()
	printRow(titles...)
	fmt.Println(strings.Repeat("|---", len(titles)) + "|")
}

func printRow(cells ...any) {
	fmt.Printf(strings.Repeat("| %v ", len(cells))+"|\n", cells...)
}
