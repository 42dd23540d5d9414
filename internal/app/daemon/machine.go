package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin/doctor"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/backupdir"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/internal/version"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

const (
	syncProbes    = 7
	syncProbeTime = 500 * time.Millisecond // no probe starts later, so a slow drive gets few
	syncProbeWait = 5 * time.Second
)

// machine is the node's machine as the doctor sees it (admin.Machine).
type machine struct {
	n       *Node
	probing sync.Map // the directories with a probe under way: a hung drive gets no second one
}

func (*machine) Now() time.Time { return time.Now() }

func (m *machine) Log(ctx context.Context) []byte { return m.n.options.Log.Read(ctx) }

// Options names each option that it includes, since others hold tokens and keys.
func (m *machine) Options() map[string]any {
	o := m.n.options
	return map[string]any{
		"version": version.String(), "go": runtime.Version(), "arch": runtime.GOARCH, "processors": runtime.GOMAXPROCS(0), "kernel": kernelRelease(),
		"directories": o.Node.Dirs, "listen": o.Node.Listen, "advertise": o.Node.Advertise, "gossip-port": o.Node.GossipPort, "join": o.Node.Join,
		"zone": o.Node.Zone, "vnodes": o.Node.VNodes, "secure": o.Node.Secure, "nbd": o.Node.NBD, "nbd-socket": o.Socket.Path,
		"peer-listen": o.Node.PeerListen, "memory": o.MemoryBytes, "disk-timeout": o.Node.Store.HangTimeout.String(),
	}
}

func (m *machine) Examine(ctx context.Context, x *manage.Examination, syncDrives bool) {
	if tls := m.n.nbd.tls; tls != nil {
		x.Certificates = append(x.Certificates, manage.Expiry{Of: "nbd", Until: certs.NotAfter(tls)})
	}
	if m.n.options.Node.Net == nil {
		x.Interfaces = interfacesOf(m.n)
	}
	fsys := m.n.options.Node.Store.FS
	physical := fsys == nil
	if physical {
		fsys, x.OpenFiles, x.Reconnecting = vfs.OS{}, openFilesLimit(), reconnectingExports()
	}
	drives := slices.DeleteFunc(m.n.Disks(), func(d node.DiskInfo) bool { return d.Store == nil || d.State == node.DiskFailed })
	if len(m.n.Disks()) == 0 { // a node opens its drives when it joins a cluster
		for _, dir := range m.n.options.Node.Dirs {
			drives = append(drives, node.DiskInfo{Dir: dir})
		}
	}
	x.Drives = make([]manage.DriveProbe, len(drives))
	var wg sync.WaitGroup
	for i, d := range drives {
		wg.Go(func() {
			p, err := withinTime(ctx, &m.probing, d.Dir, func() (p manage.DriveProbe) {
				if physical {
					p = mountOf(d.Dir)
				}
				if syncDrives && (d.Store == nil || !d.Store.Space().Full) {
					p.Sync, p.Fault = syncTime(fsys, d.Dir)
				}
				if p.Fault != "" && d.Store != nil {
					d.Store.TestWrite() // the store decides whether the drive has failed
				}
				return p
			})
			if p.Path = d.Dir; err != nil {
				p.Fault = err.Error()
			}
			x.Drives[i] = p
		})
	}
	if physical {
		const key = "" // no drive has this directory
		x.OpenBackups, _ = withinTime(ctx, &m.probing, key, func() []manage.OpenBackups { return backupdir.Exposed(m.n.Map()) })
	}
	wg.Wait()
}

// withinTime runs a probe that may hang with its drive.
func withinTime[T any](ctx context.Context, probing *sync.Map, dir string, probe func() T) (none T, err error) {
	result := make(chan T, 1)
	if _, busy := probing.LoadOrStore(dir, true); busy {
		return none, errors.New(doctor.ProbeBusy)
	}
	go func() {
		p := probe()
		probing.Delete(dir)
		result <- p
	}()
	ctx, cancel := context.WithTimeout(ctx, syncProbeWait)
	defer cancel()
	select {
	case p := <-result:
		return p, nil
	case <-ctx.Done():
		return none, fmt.Errorf("a test write did not finish within %v", syncProbeWait)
	}
}

// syncTime is the median time to overwrite and sync one block of a file without a name.
func syncTime(fsys vfs.FS, dir string) (seconds *float64, fault string) {
	f, err := fsys.CreateTemp(dir)
	if err != nil {
		return nil, "a test write failed: " + err.Error()
	}
	defer f.Close()
	var times []time.Duration
	block, began := make([]byte, objstore.BlockSize), time.Now()
	for len(times) < 2 || len(times) <= syncProbes && time.Since(began) < syncProbeTime {
		start := time.Now()
		block[0]++
		if _, err = f.WriteAt(block, 0); err == nil {
			err = f.Datasync()
		}
		if err != nil {
			return nil, "a test write failed: " + err.Error()
		}
		times = append(times, time.Since(start))
	}
	times = times[1:] // the first write also allocates the block
	slices.Sort(times)
	return new(times[len(times)/2].Seconds()), ""
}

// MTU connects a UDP socket, which makes the kernel choose a route.
func (m *machine) MTU(ctx context.Context, addr string) (mtu int) {
	if m.n.options.Node.Net != nil {
		return 0
	}
	host, port, _ := net.SplitHostPort(addr)
	ips, err := wire.Resolve(ctx, host)
	if err != nil {
		return 0
	}
	c, err := new(net.Dialer).DialContext(ctx, "udp", net.JoinHostPort(ips[0].String(), port))
	if err != nil {
		return 0
	}
	defer c.Close()
	level, option := syscall.IPPROTO_IPV6, syscall.IPV6_MTU
	if c.RemoteAddr().(*net.UDPAddr).IP.To4() != nil {
		level, option = syscall.IPPROTO_IP, syscall.IP_MTU
	}
	if raw, err := c.(*net.UDPConn).SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) { mtu, _ = syscall.GetsockoptInt(int(fd), level, option) })
	}
	return mtu
}
