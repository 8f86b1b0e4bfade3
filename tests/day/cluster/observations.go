// What is counted and measured on the nodes.

package cluster

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
)

// Observations cover a period.
type Observations struct {
	ISRChanges int
	// DroppedReplicas counts the removals from an ISR of assigned replicas on running nodes.
	DroppedReplicas int
	// Disconnected has the client id of each connection that a running node closed.
	Disconnected []string
	Crashes      []string
	// The maximums of any one node.
	PeakBytes       int64
	PeakDescriptors int
	// The same for the cgroups, without the page cache, and for the sockets in them.
	PeakCgroupBytes, PeakSocketBytes int64
}

// Usage is zero for a node that is down.
type Usage struct {
	ResidentBytes int64
	Descriptors   int
	// The peak of the resident memory since the previous sample.
	peakBytes int64
}

// Usage samples each node.
func (c *Cluster) Usage() []Usage {
	nodes := c.allNodes()
	usages := make([]Usage, len(nodes))
	for index, node := range nodes {
		if child := node.current(); child != nil {
			usages[index] = sample(fmt.Sprint("/proc/", child.Process.Pid))
		}
	}
	return usages
}

// watchCgroups samples often, because the kernel keeps no peak that leaves out the page cache.
func (c *Cluster) watchCgroups() {
	for range time.Tick(100 * time.Millisecond) {
		for _, node := range c.allNodes() {
			c.recorder.addCgroupUsage(sampleCgroup(node.cgroup))
		}
	}
}

func sample(proc string) Usage {
	status, _ := os.ReadFile(proc + "/status")
	bytesOf := func(field string) int64 {
		var kib int64
		_, value, _ := strings.Cut(string(status), field)
		fmt.Sscan(value, &kib)
		return kib << 10
	}
	const resetPeak = "5"
	os.WriteFile(proc+"/clear_refs", []byte(resetPeak), 0)
	return Usage{bytesOf("VmRSS:"), countDescriptors(proc + "/fd"), bytesOf("VmHWM:")}
}

func countDescriptors(directory string) int {
	// Since Linux 6.2 the size is the count, which saves listing thousands of entries.
	if info, err := os.Stat(directory); err == nil && info.Size() > 0 {
		return int(info.Size())
	}
	entries, _ := os.ReadDir(directory)
	return len(entries)
}

type recorder struct {
	mutex   sync.Mutex
	current Observations
}

func (r *recorder) addUsage(usages []Usage) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	for _, usage := range usages {
		r.current.PeakBytes = max(r.current.PeakBytes, usage.peakBytes)
		r.current.PeakDescriptors = max(r.current.PeakDescriptors, usage.Descriptors)
	}
}

func (r *recorder) addCgroupUsage(usage cgroupUsage) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.current.PeakCgroupBytes = max(r.current.PeakCgroupBytes, usage.totalBytes)
	r.current.PeakSocketBytes = max(r.current.PeakSocketBytes, usage.socketBytes)
}

func (r *recorder) addDisconnection(clientID string) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.current.Disconnected = append(r.current.Disconnected, clientID)
}

func (r *recorder) addCrash(description string) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.current.Crashes = append(r.current.Crashes, description)
}

func (r *recorder) take() Observations {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	taken := r.current
	r.current = Observations{}
	return taken
}
