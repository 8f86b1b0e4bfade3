// Requests on a plain connection, for clients that must decide when their socket is read. They
// bypass the relays, whose buffers would stand in for those of the node.

package workload

import (
	"cmp"
	"encoding/binary"
	"io"
	"net"
	"syscall"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// dialFirstNode uses the segment size of Ethernet. With that of the loopback device, the node's
// send buffer would begin at megabytes.
func (r *run) dialFirstNode(receiveBufferBytes int) net.Conn {
	dialer := net.Dialer{Control: func(_, _ string, socket syscall.RawConn) error {
		return socket.Control(func(fd uintptr) {
			check(cmp.Or(syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1460),
				syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, receiveBufferBytes)))
		})
	}}
	return must(dialer.Dial("tcp", r.DirectAddresses[0]))
}

func (r *run) encode(request kmsg.Request) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID(r.Name)).AppendRequest(nil, request, 0)
}

// readSize waits for the start of a response.
func readSize(connection net.Conn) int {
	var size int32
	if err := binary.Read(connection, binary.BigEndian, &size); err != nil {
		fail("no response from %v: %v", connection.RemoteAddr(), err)
	}
	return int(size)
}

// readResponse reads what follows the size. The response's version must not be flexible.
func readResponse(connection net.Conn, size int, response kmsg.Response) {
	const headerBytes = 4
	frame := make([]byte, size)
	if count, err := io.ReadFull(connection, frame); err != nil {
		fail("a response of %v ended after %d of %d bytes: %v", connection.RemoteAddr(), count, size, err)
	}
	check(response.ReadFrom(frame[headerBytes:]))
}
