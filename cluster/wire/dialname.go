package wire

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"
)

// addressStagger is how long one address of a name is tried alone before the next one is tried too.
const addressStagger = 250 * time.Millisecond

// knock is a greeting for no node, so every node hangs up on it at once, without a word in its log.
// An HTTP proxy takes it for a bad request.
const knock = PrefaceGreeting + "anybody here\r\n\r\n"

// dialName gives at most half of its time to the lookup.
func (t TCP) dialName(addr string, timeout time.Duration) (net.Conn, error) {
	end := time.Now().Add(timeout)
	ips, err := ResolveToDial(addr, timeout/2)
	if err != nil {
		return nil, err
	}
	host, port, _ := net.SplitHostPort(addr)
	ip := ips[0]
	if len(ips) > 1 {
		ip, err = t.firstAlive(names.answeredFirst(host, ips), port, time.Until(end))
		if err != nil {
			return nil, err
		}
		names.noteAnswer(host, ip)
	}
	return t.connect(context.Background(), net.JoinHostPort(ip.String(), port), max(time.Until(end), timeout/2))
}

// ResolveToDial resolves the host of host:port within a time. Its error is that of a dial.
func ResolveToDial(addr string, timeout time.Duration) ([]netip.Addr, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	host, _, _ := net.SplitHostPort(addr)
	ips, err := Resolve(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	return ips, nil
}

// answeredFirst keeps the connections to a name with one node for as long as that answers.
func (t *nameTable) answeredFirst(host string, ips []netip.Addr) []netip.Addr {
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := slices.Index(ips, t.entry(host).answered); i > 0 {
		return slices.Concat(ips[i:], ips[:i])
	}
	return ips
}

func (t *nameTable) noteAnswer(host string, ip netip.Addr) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.entry(host).answered = ip
}

// sign is the outcome of a knock at one address.
type sign struct {
	ip    netip.Addr
	err   error // of the connect
	alive bool
}

// firstAlive returns the first address whose process reacts. A connection alone shows nothing: the
// kernel accepts it for a frozen process too. Such an address is the last choice.
func (t TCP) firstAlive(ips []netip.Addr, port string, timeout time.Duration) (netip.Addr, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	stagger := min(addressStagger, timeout/2/time.Duration(len(ips)))
	signs := make(chan sign, len(ips))
	var silent netip.Addr
	var failure error
	for asked, heard := 0, 0; heard < len(ips); {
		var next <-chan time.Time
		if asked < len(ips) {
			ip := ips[asked]
			go func() { signs <- t.knock(ctx, ip, port, timeout) }()
			asked, next = asked+1, time.After(stagger)
		}
		select {
		case <-next:
		case s := <-signs:
			heard++
			switch {
			case s.alive:
				return s.ip, nil
			case s.err == nil:
				silent = cmp.Or(silent, s.ip)
			case s.ip == ips[0]:
				failure = s.err
			}
		}
	}
	if silent.IsValid() {
		return silent, nil
	}
	return netip.Addr{}, failure
}

func (t TCP) knock(ctx context.Context, ip netip.Addr, port string, timeout time.Duration) sign {
	nc, err := t.connect(ctx, net.JoinHostPort(ip.String(), port), timeout)
	if err != nil {
		return sign{ip: ip, err: err}
	}
	defer nc.Close()
	defer context.AfterFunc(ctx, func() { nc.SetDeadline(time.Now()) })()
	if _, err = io.WriteString(nc, knock); err == nil {
		_, err = nc.Read(make([]byte, 1))
	}
	return sign{ip: ip, alive: !errors.Is(err, os.ErrDeadlineExceeded)}
}

// DialOnce is for a caller that does not repeat a failed dial. It waits for a slow lookup until ctx
// ends, and that time does not count towards the timeout.
func DialOnce(ctx context.Context, dial func(string, time.Duration) (net.Conn, error), addr string, timeout time.Duration) (net.Conn, error) {
	nc, err := dial(addr, timeout)
	waiting, ok := errors.AsType[unfinished](err)
	if !ok {
		return nc, err
	}
	select {
	case <-waiting.lookup.done:
	case <-ctx.Done():
		return nil, err
	}
	if waiting.lookup.err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: waiting.lookup.err}
	}
	return dial(addr, timeout)
}
