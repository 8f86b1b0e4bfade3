// Slow clients. Their connections drain slowly at the node's socket, as on a congested network.

package cluster

import (
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"
)

const rateSeparator = ".rate."

// SlowClientID returns a client id whose connections share this bandwidth in each direction.
func SlowClientID(name string, bytesPerSecond int) string {
	return fmt.Sprint(name, rateSeparator, bytesPerSecond)
}

type slowLink struct{ upstream, downstream rateLimiter }

// By client id.
var slowLinks sync.Map

// slowLinkOf returns nil for a client without a limit.
func slowLinkOf(clientID string) *slowLink {
	_, suffix, _ := strings.Cut(clientID, rateSeparator)
	rate, err := strconv.Atoi(suffix)
	if err != nil {
		return nil
	}
	link, _ := slowLinks.LoadOrStore(clientID,
		&slowLink{rateLimiter{bytesPerSecond: rate}, rateLimiter{bytesPerSecond: rate}})
	return link.(*slowLink)
}

type rateLimiter struct {
	bytesPerSecond int
	mutex          sync.Mutex
	busyUntil      time.Time
}

func (l *rateLimiter) limit(source *net.TCPConn) io.Reader {
	// Otherwise the kernel may grow the buffer until it holds an entire response.
	source.SetReadBuffer(128 << 10)
	return pacedReader{source, l.wait}
}

func (l *rateLimiter) wait(bytes int) {
	// A short burst makes up for late wake-ups.
	earliest := time.Now().Add(-50 * time.Millisecond)
	l.mutex.Lock()
	if l.busyUntil.Before(earliest) {
		l.busyUntil = earliest
	}
	l.busyUntil = l.busyUntil.Add(time.Duration(bytes) * time.Second / time.Duration(l.bytesPerSecond))
	delay := time.Until(l.busyUntil)
	l.mutex.Unlock()
	time.Sleep(delay)
}

// A pacedReader waits after each read.
type pacedReader struct {
	source io.Reader
	wait   func(bytes int)
}

func (r pacedReader) Read(buffer []byte) (int, error) {
	count, err := r.source.Read(buffer)
	r.wait(count)
	return count, err
}
