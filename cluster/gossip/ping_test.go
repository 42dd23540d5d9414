package gossip

import (
	"bytes"
	"fmt"
	"net"
	"testing"
	"time"
)

func TestAPingIsAnswered(t *testing.T) {
	port, key := freePort(t), bytes.Repeat([]byte{7}, 32)
	g := start(t, port, "127.0.0.1", "a", "")
	if err := g.UseKey(key, nil); err != nil {
		t.Fatal(err)
	}
	c, err := net.Dial("udp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	eventually(t, "an answer", func() bool {
		c.Write(Ping(key))
		c.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
		_, err := c.Read(make([]byte, 1500))
		return err == nil
	})
	if met := g.Met(); len(met) > 0 {
		t.Errorf("the sender counts as a node: %v", met)
	}
}
