package main

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	anyDevice = "/dev/nbd"
	// watchInterval is how often the driver looks for devices without a sheep-nbd.
	watchInterval = 3 * time.Second
	// deadTimeout is how long containers wait for a missing driver before they get I/O errors.
	deadTimeout = 24 * time.Hour
)

// device is a row of `sheep-nbd --list`.
type device struct {
	Path    string `json:"device"`
	Size    int64
	Served  bool
	Cluster string
	VDI     string
}

// kernelDevices are /dev/nbdN, each served by a sheep-nbd. These processes die with the driver's
// container. The kernel keeps the devices and lets their users wait, and watch serves them again.
type kernelDevices struct {
	stages  stages
	options []string
	busy    busy // keeps revive and detach apart

	mu        sync.Mutex
	processes map[string]*process // by volume; nil after close
}

func newKernelDevices(s stages, options []string) *kernelDevices {
	return &kernelDevices{stages: s, options: options, processes: map[string]*process{}}
}

func listDevices(ctx context.Context) ([]device, error) {
	if _, err := os.Stat("/sys/module/nbd"); err != nil {
		return nil, nil // attach tells the user to load it
	}
	return ask[[]device](ctx, "sheep-nbd", "--list", "--json")
}

func (*kernelDevices) find(ctx context.Context, s stage) (device, error) {
	list, err := listDevices(ctx)
	for _, d := range list {
		if d.Cluster == s.Cluster && d.VDI == s.Volume {
			return d, nil
		}
	}
	return device{}, err
}

func (k *kernelDevices) start(s stage, device string) (*process, error) {
	args := slices.Concat([]string{"--dead-timeout", deadTimeout.String()}, k.options, []string{"--keep-device", "-c", device})
	if s.ReadOnly {
		args = append(args, "-r")
	} else if s.Ticket != "" {
		args = append(args, "--ticket", string(s.Ticket))
	}
	if s.Encrypted {
		args = append(args, "--key-file", k.stages.keyDir(s.Volume), "--block-size", strconv.Itoa(encryptedSectorBytes))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.processes == nil {
		return nil, status.Error(codes.Unavailable, "the driver is stopping")
	}
	p, err := startProcess(s.Volume, append(args, "--", s.Volume))
	if err == nil {
		k.processes[s.Volume] = p
	}
	return p, err
}

func (k *kernelDevices) stop(volume string) {
	k.mu.Lock()
	p := k.processes[volume]
	delete(k.processes, volume)
	k.mu.Unlock()
	if p != nil {
		p.stop()
	}
}

func (k *kernelDevices) runs(volume string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.processes[volume]
	return p != nil && !p.ended()
}

func (k *kernelDevices) attach(ctx context.Context, s stage) (string, error) {
	p, err := k.start(s, anyDevice)
	if err != nil {
		return "", err
	}
	select {
	case device := <-p.device:
		return device, nil
	case <-p.done:
		return "", status.Errorf(codes.Unavailable, "attach volume %q: %s", s.Volume, p.lastLine)
	case <-ctx.Done():
		return "", status.FromContextError(ctx.Err()).Err()
	}
}

func (k *kernelDevices) detach(ctx context.Context, s stage) error {
	if err := k.busy.begin(s.Volume); err != nil {
		return err
	}
	defer k.busy.end(s.Volume)
	// A process that was just starting may attach a device after the first round.
	for range 2 {
		d, err := k.find(ctx, s)
		if err == nil && d.Path != "" {
			_, err = run(ctx, "sheep-nbd", "-d", d.Path)
		}
		if ignore(codes.NotFound, err) != nil {
			return err
		}
		k.stop(s.Volume)
	}
	return nil
}

// watch serves the devices of staged volumes again, until ctx ends.
func (k *kernelDevices) watch(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(watchInterval) {
		if !slices.ContainsFunc(k.stages.all(), func(s stage) bool { return !k.runs(s.Volume) }) {
			continue
		}
		list, err := listDevices(ctx)
		if err != nil && ctx.Err() == nil {
			slog.Warn("cannot list the devices", "err", err)
		}
		for _, d := range list {
			if d.Served || d.VDI == "" || k.runs(d.VDI) {
				continue
			}
			if err := k.revive(ctx, d.VDI); err != nil {
				slog.Warn("the device waits", "device", d.Path, "volume", d.VDI, "err", err)
			}
		}
	}
}

// revive starts a sheep-nbd for a volume's device, if this node still has its ticket. Otherwise it
// cuts the device off, so that its users get errors and can end.
func (k *kernelDevices) revive(ctx context.Context, volume string) error {
	s, err := k.stages.load(volume)
	if err != nil {
		return ignore(codes.NotFound, err) // not the driver's
	}
	v, err := findVolume(ctx, volume)
	if ignore(codes.NotFound, err) != nil {
		return err
	}
	lost := err != nil || v.ticket(s.Node) != s.Ticket
	if lost { // a wrong SHEEP_ADDRESS must not cost the device
		if info, err := askCluster(ctx); err != nil {
			return err
		} else if state.BaseIdentity(info.Cluster) != s.Cluster {
			return status.Errorf(codes.FailedPrecondition, "the volume belongs to the cluster %s: check SHEEP_ADDRESS", s.Cluster)
		}
	}
	if err := k.busy.begin(volume); err != nil {
		return err
	}
	defer k.busy.end(volume)
	d, err := k.find(ctx, s)
	switch {
	case err != nil || d.Path == "" || d.Served || k.runs(volume):
	case lost:
		slog.Error("the volume was taken from this node: end the containers that use it here", "volume", volume)
		_, err = run(ctx, "sheep-nbd", "-f", "-d", d.Path)
	default:
		slog.Info("serving the device again", "device", d.Path, "volume", volume)
		_, err = k.start(s, d.Path)
	}
	return err
}

// close ends all processes. They release their VDIs, so the next driver need not wait for a lease.
func (k *kernelDevices) close() {
	k.mu.Lock()
	all := k.processes
	k.processes = nil
	k.mu.Unlock()
	var wg sync.WaitGroup
	for _, p := range all {
		wg.Go(p.stop)
	}
	wg.Wait()
}
