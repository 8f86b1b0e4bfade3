// Runs java/Canary.java, and collects its latencies and its ledger.

package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"day/process"
)

// The samples of a period. A read is measured from the time that its record was due to be sent.
type samples struct {
	writes, reads, commits []time.Duration
	errors                 []string
}

type canary struct {
	child *process.Child
	log   io.Writer

	mutex   sync.Mutex
	samples samples
	ledger  ledger
	// Ids count from 0, so this is also the next one.
	sent int64
	// The ids of the records that have been sent, and have neither failed nor been read.
	unread    map[int64]bool
	isFlushed bool
}

func startCanary(o options, bootstrap []string, log io.Writer) (c *canary, err error) {
	c = &canary{log: log, unread: map[int64]bool{}}
	c.ledger = ledger{acknowledged: map[int64]position{}, committed: map[int32]int64{}}
	rate := fmt.Sprint(o.canaryRecordsPerSecond)
	words := process.Java(o.cluster.ClassPath, "-Xmn16m", "Canary", strings.Join(bootstrap, ","), rate)
	c.child, err = process.Start(words, log, c.onLine)
	return c, err
}

// takeSamples first waits for the records sent so far, so that a stall counts in its own period.
func (c *canary) takeSamples() (samples, error) {
	c.mutex.Lock()
	sent := c.sent
	c.mutex.Unlock()
	err := c.await("read its records", func() bool {
		for id := range c.unread {
			if id < sent {
				return false
			}
		}
		return len(c.ledger.committed) > 0
	})
	c.mutex.Lock()
	defer c.mutex.Unlock()
	taken := c.samples
	c.samples = samples{}
	return taken, err
}

// stop ends the process. After that, the ledger no longer changes.
func (c *canary) stop() error {
	defer c.child.Kill()
	c.child.Input.Close()
	return c.await("read its last records", func() bool { return c.isFlushed && len(c.unread) == 0 })
}

func (c *canary) await(goal string, isReached func() bool) error {
	err := process.Retry(func() error {
		c.mutex.Lock()
		defer c.mutex.Unlock()
		if isReached() || c.child.HasExited() {
			return nil
		}
		return fmt.Errorf("the canary did not %s within %v", goal, process.Timeout)
	})
	if c.child.HasExited() {
		return errors.New("the canary has crashed")
	}
	return err
}

func (c *canary) onLine(line string) {
	words := strings.SplitN(line, " ", 4)
	if len(words) < 4 || words[0] != "canary" {
		fmt.Fprintln(c.log, line)
		return
	}
	latency, _ := time.ParseDuration(words[2] + "us")
	details := words[3]
	var id int64
	var at position
	c.mutex.Lock()
	defer c.mutex.Unlock()
	switch words[1] {
	case "sent":
		c.unread[c.sent] = true
		c.sent++
	case "written":
		fmt.Sscan(details, &id, &at.partition, &at.offset)
		c.ledger.acknowledged[id] = at
		c.samples.writes = append(c.samples.writes, latency)
	case "write-failed":
		fmt.Sscan(details, &id)
		delete(c.unread, id)
		c.samples.errors = append(c.samples.errors, details)
	case "read":
		fmt.Sscan(details, &id)
		if c.unread[id] {
			delete(c.unread, id)
			c.samples.reads = append(c.samples.reads, latency)
		}
	case "committed":
		c.samples.commits = append(c.samples.commits, latency)
	case "offset":
		fmt.Sscan(details, &at.partition, &at.offset)
		c.ledger.committed[at.partition] = at.offset
	case "commit-failed":
		c.samples.errors = append(c.samples.errors, details)
	case "flushed":
		c.isFlushed = true
	}
}
