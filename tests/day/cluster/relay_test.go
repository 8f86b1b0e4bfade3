package cluster

import (
	"io"
	"net"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestOnlyACloseByARunningNodeIsADisconnection(t *testing.T) {
	cases := []struct {
		name      string
		close     func(n *node, client, server *net.TCPConn)
		isCounted bool
	}{
		{"the client closes", func(_ *node, client, _ *net.TCPConn) { client.Close() }, false},
		{"the client resets", func(_ *node, client, _ *net.TCPConn) { reset(client) }, false},
		{"the node closes", func(_ *node, _, server *net.TCPConn) { server.Close() }, true},
		{"the node resets", func(_ *node, _, server *net.TCPConn) { reset(server) }, true},
		{"the node stops", func(n *node, _, server *net.TCPConn) {
			n.detach()
			server.Close()
		}, false},
	}
	for _, c := range cases {
		for _, clientID := range []string{"fast", SlowClientID("slow", 1000)} {
			client, relayFront := socketPair(t)
			relayBack, server := socketPair(t)
			n := &node{recorder: &recorder{}}
			go func() {
				formatter := kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID))
				request := formatter.AppendRequest(nil, &kmsg.MetadataRequest{}, 0)
				client.Write(request)
				io.ReadFull(server, request)
				c.close(n, client, server)
			}()
			n.carryClient(relayFront, relayBack)
			if counted := n.recorder.take().Disconnected; slices.Contains(counted, clientID) != c.isCounted {
				t.Errorf("%s, %s: counted %q", c.name, clientID, counted)
			}
		}
	}
}

func reset(connection *net.TCPConn) {
	connection.SetLinger(0)
	connection.Close()
}

func socketPair(t *testing.T) (dialed, accepted *net.TCPConn) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if dialed, err = net.DialTCP("tcp", nil, listener.Addr().(*net.TCPAddr)); err != nil {
		t.Fatal(err)
	}
	if accepted, err = listener.AcceptTCP(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		dialed.Close()
		accepted.Close()
	})
	return dialed, accepted
}
