package wire

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"
)

// PrefaceThrough begins a connection that leads through a node to another one. The other one's
// address follows, and a newline. The node answers with one byte once it has reached the other one.
// Then everything goes through, in both directions.
const PrefaceThrough = "SDT1"

const (
	throughOK = 'y'
	// throughMax is how many connections may lead through one node at a time.
	throughMax = 1024
)

// through is a Network whose connections lead through the node at via. Each of the two hops has its
// own TLS.
type through struct {
	Network
	via string
}

func (t through) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	end := time.Now().Add(timeout)
	nc, err := t.Network.Dial(t.via, timeout)
	if err != nil {
		return nil, err
	}
	nc.SetDeadline(end)
	var ans [1]byte
	if _, err = io.WriteString(nc, PrefaceThrough+addr+"\n"); err == nil {
		_, err = io.ReadFull(nc, ans[:])
	}
	if err == nil && ans[0] != throughOK {
		err = errors.New("refused")
	}
	if err != nil {
		nc.Close()
		return nil, fmt.Errorf("reach %s through %s: %w", addr, t.via, err)
	}
	nc.SetDeadline(time.Time{})
	return nc, nil
}

// Serve takes connections that are to lead through this node, until l is closed. They end with ctx.
// known says whether an address is a node's: nothing else is reached this way.
func (ps *Paths) Serve(ctx context.Context, l net.Listener, known func(addr string) bool) {
	var wg sync.WaitGroup
	defer wg.Wait()
	slots := make(chan struct{}, throughMax)
	for {
		nc, err := l.Accept()
		if err != nil {
			return
		}
		select {
		case slots <- struct{}{}:
			wg.Go(func() {
				defer func() { <-slots }()
				defer nc.Close()
				ps.pass(ctx, nc, known)
			})
		default:
			nc.Close()
		}
	}
}

// pass connects nc to where it wants to go. It takes no detour itself, so there are no loops.
func (ps *Paths) pass(ctx context.Context, nc net.Conn, known func(string) bool) {
	nc.SetDeadline(time.Now().Add(helloDeadline))
	r := bufio.NewReaderSize(nc, 256)
	line, err := r.ReadSlice('\n')
	addr := strings.TrimSuffix(string(line), "\n")
	if err != nil || !known(addr) {
		return
	}
	to, err := ps.cfg.Secure(ps.Direct()).Dial(addr, time.Second)
	if err != nil {
		return
	}
	defer to.Close()
	if _, err := nc.Write([]byte{throughOK}); err != nil {
		return
	}
	nc.SetDeadline(time.Time{})
	stop := context.AfterFunc(ctx, func() { nc.Close(); to.Close() })
	defer stop()
	back := make(chan struct{})
	go func() {
		defer close(back)
		io.Copy(nc, to)
		nc.Close()
		to.Close()
	}()
	io.Copy(to, nc)
	nc.Close()
	to.Close()
	<-back
}
