// The process of one node. Like a container, it is started again if it crashes.

package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"day/process"
)

const (
	clientListener     = "CLIENTS"
	tlsListener        = "TLS"
	brokerListener     = "BROKERS"
	controllerListener = "CONTROLLER"
	clusterID          = "dHJpYWxvZy10ZXN0cy0wMQ"
)

type node struct {
	id       int32
	config   *Config
	recorder *recorder
	// The addresses of the node, and of the relays in front of it, by listener name.
	listeners, relays map[string]string
	cgroup            string
	log               *os.File
	outages           outages

	mutex sync.Mutex
	// The process that is meant to run, or nil.
	child    *process.Child
	isKilled bool
}

func newNode(id int32, config *Config, recorder *recorder) (n *node, err error) {
	n = &node{id: id, config: config, recorder: recorder}
	n.listeners = map[string]string{}
	n.relays = map[string]string{}
	n.outages.begin()
	for _, name := range []string{clientListener, brokerListener, controllerListener} {
		carry := carryPeer
		if name == clientListener {
			carry = n.carryClient
		}
		if n.listeners[name], err = freeAddress(); err != nil {
			return nil, err
		}
		if n.relays[name], err = startRelay(n.listeners[name], carry); err != nil {
			return nil, err
		}
	}
	if config.HasTLS {
		if n.listeners[tlsListener], err = freeAddress(); err != nil {
			return nil, err
		}
	}
	if n.log, err = os.Create(n.path("log")); err != nil {
		return nil, err
	}
	if config.ParentCgroup != "" {
		n.cgroup, err = createCgroup(config.ParentCgroup, config.MemoryBytes)
	}
	return n, err
}

func (n *node) path(extension string) string {
	return filepath.Join(n.config.Home, fmt.Sprintf("node-%d.%s", n.id, extension))
}

func (n *node) dataDir() string {
	if int(n.id) <= len(n.config.DataDirs) {
		return n.config.DataDirs[n.id-1]
	}
	return n.path("data")
}

func (n *node) format(voters string) error {
	if err := os.WriteFile(n.path("properties"), []byte(n.properties(voters)), 0o644); err != nil {
		return err
	}
	words := []string{n.config.Binary}
	if n.config.IsKafka {
		words = process.Java(n.config.ClassPath, "kafka.tools.StorageTool")
	}
	words = append(words, "format", "-t", clusterID, "-c", n.path("properties"))
	if output, err := process.Command(words...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", strings.Join(words, " "), err, output)
	}
	return nil
}

func (n *node) command() []string {
	words := []string{n.config.Binary, "start"}
	if n.config.IsKafka {
		// The options of Kafka's start script. The rest of the JVM needs memory too.
		heapMiB := n.config.MemoryBytes >> 20 / 2
		words = []string{"java", fmt.Sprintf("-Xmx%dm", heapMiB), "-XX:+UseG1GC",
			"-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35", "-XX:-UsePerfData",
			"-XX:+ExitOnOutOfMemoryError", "-cp", n.config.ClassPath}
		words = append(words, strings.Fields(os.Getenv("KAFKA_OPTS"))...)
		words = append(words, "kafka.Kafka")
	}
	words = append(words, n.path("properties"))
	if n.cgroup != "" {
		return inCgroup(n.cgroup, words)
	}
	return words
}

func (n *node) start() (err error) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	if n.isKilled || n.child != nil {
		return nil
	}
	n.child, err = process.Start(n.command(), n.log, func(line string) { fmt.Fprintln(n.log, line) })
	if err == nil {
		go n.supervise(n.child)
	}
	return err
}

func (n *node) supervise(child *process.Child) {
	<-child.Exited
	if n.current() != child {
		return
	}
	n.detach()
	n.recorder.addCrash(fmt.Sprintf("node %d: %v", n.id, child.ProcessState))
	time.Sleep(2 * time.Second)
	if err := n.start(); err != nil {
		n.recorder.addCrash(fmt.Sprintf("node %d: %v", n.id, err))
	}
}

func (n *node) current() *process.Child {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	return n.child
}

// detach begins an outage, and returns the process, whose exit is then no longer a crash.
func (n *node) detach() *process.Child {
	n.outages.begin()
	n.mutex.Lock()
	defer n.mutex.Unlock()
	child := n.child
	n.child = nil
	return child
}

func (n *node) stop() error {
	if child := n.detach(); child != nil {
		child.Process.Signal(syscall.SIGTERM)
		if !child.Await(process.Timeout) {
			return fmt.Errorf("node %d did not stop within %v", n.id, process.Timeout)
		}
	}
	return nil
}

// kill ends the node for good.
func (n *node) kill() {
	n.mutex.Lock()
	n.isKilled = true
	n.mutex.Unlock()
	if child := n.detach(); child != nil {
		child.Kill()
	}
}

func (n *node) isDead() bool {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	return n.isKilled
}

func (n *node) close() {
	n.kill()
	if n.cgroup != "" {
		process.Retry(func() error { return removeCgroup(n.cgroup) })
	}
}
