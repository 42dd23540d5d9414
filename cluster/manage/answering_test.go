package manage

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// greeter is a port that sends its greeting, and then reads whatever comes.
type greeter string

func (g greeter) Dial(string, time.Duration) (net.Conn, error) {
	client, server := net.Pipe()
	go server.Write([]byte(g))
	go io.Copy(io.Discard, server)
	return client, nil
}

// The greeting races with the request, so each is tried many times.
func TestAPortThatGreetsIsQuotedInTheError(t *testing.T) {
	for want, greeting := range map[string]greeter{
		"NBDMAGIC": "NBDMAGICIHAVEOPT\x00\x03\n",
		"SSH-2.0":  "SSH-2.0-OpenSSH_9.2p1\r\n",
		"003.008":  "RFB 003.008\n",
	} {
		for range 3000 {
			_, err := NewClientOn(greeting, "node:7000").Node(t.Context())
			_, failed := errors.AsType[*ConnError](err)
			if !failed || !strings.Contains(err.Error(), "malformed HTTP") || !strings.Contains(err.Error(), want) {
				t.Fatalf("%q: %v", greeting, err)
			}
		}
	}
}

func TestOnlyDataWaitsForTheFirstRequest(t *testing.T) {
	greet := func(c net.Conn) { c.Write([]byte("hello")) }
	hangUp := func(c net.Conn) { c.Close() }
	for name, c := range map[string]struct {
		server func(net.Conn)
		client func(net.Conn) // nil: the read must not wait
	}{
		"greeting, then a request":  {greet, greet},
		"greeting, and no request":  {greet, hangUp},
		"greeting, and never used":  {greet, func(net.Conn) { time.Sleep(time.Second) }},
		"the server hangs up first": {hangUp, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			conn, returned := newAnsweringConn(near), make(chan int, 1)
			defer conn.Close()
			go func() {
				n, _ := conn.Read(make([]byte, 16))
				returned <- n
			}()
			c.server(far)
			synctest.Wait()
			if waits := len(returned) == 0; waits != (c.client != nil) {
				t.Fatalf("%s: the read waits: %v", name, waits)
			}
			if c.client != nil {
				go io.Copy(io.Discard, far)
				c.client(conn)
				if n := <-returned; n != len("hello") {
					t.Errorf("%s: read %d bytes", name, n)
				}
			}
		})
	}
}
