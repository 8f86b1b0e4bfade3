// Consumers of three libraries behind one interface. All read from the start of their topic.

package workload

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"

	"day/process"

	"github.com/twmb/franz-go/pkg/kgo"
)

type library int

const (
	librdkafka library = iota
	franzGo
	java
)

// A fleet is a set of consumers of one topic, which use its libraries in rotation.
type fleet struct {
	*run
	topic     string
	libraries []library
	consumers []*consumer
}

type consumer struct {
	received
	clientID string
	stop     func()
}

func (r *run) newFleet(topic string, libraries ...library) *fleet {
	return &fleet{run: r, topic: topic, libraries: libraries}
}

// add starts a consumer. With an empty group it assigns all partitions to itself.
func (f *fleet) add(clientID, group string) {
	c := &consumer{clientID: clientID}
	switch f.libraries[len(f.consumers)%len(f.libraries)] {
	case librdkafka:
		c.stop = f.startKcat(c, group)
	case franzGo:
		options := []kgo.Opt{kgo.ClientID(clientID)}
		if group != "" {
			options = append(options, kgo.ConsumerGroup(group))
		}
		c.stop = f.consume(f.topic, c.addRecord, options...).Close
	case java:
		c.stop = f.startJava(c, group)
	}
	f.consumers = append(f.consumers, c)
}

// await waits until each consumer has this many records.
func (f *fleet) await(records int) {
	for _, c := range f.consumers {
		c.await(c.clientID, records)
	}
}

func (f *fleet) stop() {
	inParallel(len(f.consumers), func(index int) { f.consumers[index].stop() })
}

func (f *fleet) startJava(c *consumer, group string) (stop func()) {
	control := must(net.Dial("tcp", f.JavaAddress)).(*net.TCPConn)
	must(fmt.Fprintln(control, c.clientID, f.topic, group))
	closed := make(chan struct{})
	go func() {
		for lines := bufio.NewScanner(control); lines.Scan(); {
			c.addLine(lines.Text())
		}
		close(closed)
	}()
	return func() {
		control.CloseWrite()
		<-closed
	}
}

func (f *fleet) startKcat(c *consumer, group string) (stop func()) {
	words := f.kcat(c.clientID, "-u", "-f", "%p %o\n")
	if group == "" {
		words = append(words, "-C", "-t", f.topic, "-o", "beginning")
	} else {
		words = append(words, "-X", "auto.offset.reset=earliest", "-G", group, f.topic)
	}
	child := must(process.Start(words, os.Stderr, c.addLine))
	go failOnError(child, "kcat "+c.clientID)
	if group == "" {
		return child.Kill
	}
	return func() {
		child.Process.Signal(syscall.SIGTERM)
		child.Await(process.Timeout)
	}
}

func (c *consumer) addLine(line string) {
	var at position
	if _, err := fmt.Sscan(line, &at.partition, &at.offset); err != nil {
		fail("%s: %s", c.clientID, line)
	}
	c.add(at)
}

// kcat returns a command line. With -E it reconnects, as an application would.
func (r *run) kcat(clientID string, arguments ...string) []string {
	common := []string{"kcat", "-q", "-E", "-b", strings.Join(r.Bootstrap, ","), "-X", "client.id=" + clientID}
	return append(common, arguments...)
}

// consume runs a franz-go consumer until it is closed.
func (r *run) consume(topic string, onRecord func(*kgo.Record), options ...kgo.Opt) *kgo.Client {
	client := r.newClient(append(options, kgo.ConsumeTopics(topic))...)
	go func() {
		for {
			fetches := client.PollFetches(ctx)
			if fetches.IsClientClosed() {
				return
			}
			if err := fetches.Err(); err != nil {
				fmt.Fprintln(os.Stderr, r.Name, err)
			}
			fetches.EachRecord(onRecord)
		}
	}()
	return client
}

func failOnError(child *process.Child, name string) {
	<-child.Exited
	if child.ProcessState.ExitCode() > 0 {
		fail("%s ended with %v", name, child.ProcessState)
	}
}
