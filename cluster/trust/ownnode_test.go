package trust

import (
	"net"
	"testing"
)

func TestServerIsJudgedByItsListenerWhileThatLasts(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dialed, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer dialed.Close()
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	end, reported := connectedSocket(accepted.LocalAddr(), accepted.RemoteAddr())
	if !reported {
		t.Skip("the kernel reports no sockets")
	}
	server, client := l.Addr().(*net.TCPAddr).AddrPort(), dialed.LocalAddr().(*net.TCPAddr).AddrPort()
	if s, ok := serverSocket(server, client); !ok || s.inode == end.inode {
		t.Errorf("with a listener: %+v, %v", s, ok)
	}
	l.Close()
	if s, ok := serverSocket(server, client); !ok || s != end {
		t.Errorf("without one: %+v, %v; want %+v", s, ok, end)
	}
}
