// Idle connections that reconnect at once, as after the restart of a load balancer. They bypass
// the relays, which would absorb the burst.

package workload

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"time"

	"day/cluster"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func reconnects(r *run) string {
	connections := make([]net.Conn, r.scaled(5000))
	connect := func(index int) { connections[index] = r.connect(index) }
	inParallel(len(connections), connect)
	r.begin()
	time.Sleep(r.Duration / 4)
	start := time.Now()
	inParallel(len(connections), func(index int) {
		connections[index].Close()
		connect(index)
	})
	seconds := time.Since(start).Seconds()
	time.Sleep(r.Duration - time.Since(r.beganAt))
	for _, connection := range connections {
		if !r.HasRestarts && !cluster.IsEstablished(connection.(*net.TCPConn)) {
			fail("%v closed an idle connection", connection.RemoteAddr())
		}
	}
	return fmt.Sprintf("%d connections in %.1f s", len(connections), seconds)
}

// connect sends the first requests of any client. Like a client it retries, because the kernel
// drops connections while the listen queue is full.
func (r *run) connect(index int) (connection net.Conn) {
	const setupTimeout = 10 * time.Second
	address := r.DirectAddresses[index%len(r.DirectAddresses)]
	eventually(func() (err error) {
		if connection, err = net.DialTimeout("tcp", address, setupTimeout); err != nil {
			return err
		}
		connection.SetDeadline(time.Now().Add(setupTimeout))
		brokersOnly := &kmsg.MetadataRequest{Version: 8, Topics: []kmsg.MetadataRequestTopic{}}
		for _, request := range []kmsg.Request{&kmsg.ApiVersionsRequest{Version: 2}, brokersOnly} {
			if err := r.roundTrip(connection, request); err != nil {
				connection.Close()
				return err
			}
		}
		return nil
	})
	return connection
}

func (r *run) roundTrip(connection net.Conn, request kmsg.Request) error {
	if _, err := connection.Write(r.encode(request)); err != nil {
		return err
	}
	var size int32
	if err := binary.Read(connection, binary.BigEndian, &size); err != nil {
		return err
	}
	_, err := io.CopyN(io.Discard, connection, int64(size))
	return err
}
