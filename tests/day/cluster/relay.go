// The network: a TCP relay in front of each listener. It delays the requests between nodes, limits
// the bandwidth of slow clients, and sees which side closes a connection.

package cluster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

const peerRoundTrip = time.Millisecond

// The ports of nodes lie below those that the kernel assigns.
var nextPort = 10_000 + os.Getpid()%900*10

// As in the other tests, the UDP socket with a port's number reserves it until the process ends.
var portLocks []net.PacketConn

func freeAddress() (string, error) {
	for nextPort < 20_000 {
		address := fmt.Sprint("127.0.0.1:", nextPort)
		nextPort++
		lock, err := net.ListenPacket("udp", address)
		if err != nil {
			continue
		}
		portLocks = append(portLocks, lock)
		if listener, err := net.Listen("tcp", address); err == nil {
			return address, listener.Close()
		}
	}
	return "", errors.New("no port is free")
}

// startRelay returns its address. Both connections are closed when carry returns.
func startRelay(target string, carry func(client, server *net.TCPConn)) (string, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				panic(err)
			}
			go func() {
				defer client.Close()
				if server, err := net.Dial("tcp", target); err == nil {
					defer server.Close()
					carry(client.(*net.TCPConn), server.(*net.TCPConn))
				}
			}()
		}
	}()
	return listener.Addr().String(), nil
}

// carryPeer adds the entire round trip to the requests, which are small, so that the delay does
// not limit the bandwidth of replication.
func carryPeer(client, server *net.TCPConn) {
	delay := func(int) { time.Sleep(peerRoundTrip) }
	copyBothWays(client, server, pacedReader{client, delay}, server)
}

func (n *node) carryClient(client, server *net.TCPConn) {
	clientID, err := readClientID(io.TeeReader(client, server))
	if err != nil && IsEstablished(server) {
		return
	}
	if link := slowLinkOf(clientID); link != nil {
		copyBothWays(client, server, link.upstream.limit(client), link.downstream.limit(server))
	} else {
		copyBothWays(client, server, client, server)
	}
	if IsEstablished(client) && !n.outages.includes(time.Now()) {
		n.recorder.addDisconnection(clientID)
	}
}

// copyBothWays returns as soon as one direction has ended.
func copyBothWays(client, server io.Writer, requests, responses io.Reader) {
	ended := make(chan struct{}, 2)
	forward := func(to io.Writer, from io.Reader) {
		io.Copy(to, from)
		ended <- struct{}{}
	}
	go forward(server, requests)
	go forward(client, responses)
	<-ended
}

func readClientID(request io.Reader) (string, error) {
	var header struct {
		Size               int32
		APIKey, APIVersion int16
		CorrelationID      int32
		ClientIDLength     int16
	}
	if err := binary.Read(request, binary.BigEndian, &header); err != nil {
		return "", err
	}
	id := make([]byte, max(header.ClientIDLength, 0))
	_, err := io.ReadFull(request, id)
	return string(id), err
}

// IsEstablished reports whether the peer has neither closed nor reset the connection.
func IsEstablished(connection *net.TCPConn) bool {
	const established = 1
	// The state is the first byte of tcp_info. This call reads the first four of any option.
	var info [4]byte
	if raw, err := connection.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) {
			info, _ = syscall.GetsockoptInet4Addr(int(fd), syscall.IPPROTO_TCP, syscall.TCP_INFO)
		})
	}
	return info[0] == established
}
