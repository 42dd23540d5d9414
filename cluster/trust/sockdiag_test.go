package trust

import (
	"net"
	"testing"
)

func TestSocketKnowsWhenItIsClosed(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	nc, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	client, ok := connectedSocket(nc.LocalAddr(), nc.RemoteAddr())
	if !ok {
		t.Skip("the kernel reports no sockets")
	}
	listener, _ := serverSocket(client.peer, client.local)
	nc.(*net.TCPConn).CloseWrite()
	if client.closed() || listener.closed() {
		t.Errorf("while they are open: the client %v, the listener %v", client.closed(), listener.closed())
	}
	nc.Close()
	l.Close()
	if !client.closed() || !listener.closed() {
		t.Errorf("after their end: the client %v, the listener %v", client.closed(), listener.closed())
	}
	if client.onHost() {
		t.Error("a client that has closed its socket counts as one of the host")
	}
}
