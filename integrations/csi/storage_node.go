package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/mounttable"
)

const (
	lookInterval = time.Second // between two questions to the node
	lookTimeout  = 10 * time.Second
	joinInterval = 10 * time.Second // after a refused join
	joinTimeout  = time.Minute
	// restartTime is how long the cluster waits for a node that has stopped in its turn.
	restartTime = 15 * time.Minute
	// guardianTimeout is how long a guardian may take to report its daemon's death.
	guardianTimeout = 15 * time.Second
)

// storageNode is the first process of a storage pod, and the parent of its `sheep daemon`.
type storageNode struct {
	drives        []string
	options       []string // of sheep daemon
	probeAddress  string
	joinTokenFile string
	turnWait      time.Duration

	// ready stays true while the daemon runs. A rollout deletes unready pods all at once, so a
	// failure elsewhere in the cluster must not make this one unready.
	ready  atomic.Bool
	served atomic.Bool // the node has had a lease, so the cluster may depend on it
}

// run returns when the daemon has failed, or when ctx and then the daemon have ended.
func (s *storageNode) run(ctx context.Context) error {
	if err := checkDrives(s.drives); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", s.probeAddress)
	if err != nil {
		return fmt.Errorf("serve the probes: %w", err)
	}
	probes := &http.Server{Handler: s.probes(), ReadHeaderTimeout: lookTimeout}
	go probes.Serve(listener)
	defer probes.Close()

	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("adopt the daemon's guardian: %w", err)
	}
	daemon := exec.Command("sheep", slices.Concat([]string{"daemon"}, s.options, []string{"--secure", strings.Join(s.drives, ",")})...)
	daemon.Stdout, daemon.Stderr = os.Stdout, os.Stderr
	if err := daemon.Start(); err != nil {
		return err
	}
	running, ended := context.WithCancel(context.Background())
	defer ended()
	go func() {
		s.bringUp(running)
		s.ready.Store(false)
	}()
	stopping := context.AfterFunc(ctx, func() {
		s.awaitTurn(running)
		daemon.Process.Signal(syscall.SIGTERM)
	})
	defer stopping()
	err = daemon.Wait()
	ended()
	awaitOrphans()
	if err != nil {
		return fmt.Errorf("the node has failed: %w", err)
	}
	if ctx.Err() == nil { // Kubernetes would start the node again if this process ended
		slog.Info("the cluster was shut down; delete this pod to start its node again")
		<-ctx.Done()
	}
	return nil
}

// checkDrives refuses a drive that would still exist if its file system were not mounted: a blank
// node would then start on the system disk.
func checkDrives(drives []string) error {
	mounts, err := mounttable.Read()
	if err != nil {
		return err
	}
	for _, dir := range drives {
		if _, err := os.Stat(dir); err != nil {
			return fmt.Errorf("%w: mount the drive, or create the directory on it", err)
		}
		if showsWholeFileSystem(mounts, mounttable.Resolve(dir)) {
			return fmt.Errorf("%s is a mount point, so a missing mount would go unnoticed: name a directory below it, such as %[1]s/sheepdog", dir)
		}
	}
	return nil
}

// showsWholeFileSystem reports whether the last mount at dir is the root of a file system.
func showsWholeFileSystem(mounts mounttable.Table, dir string) bool {
	m := mounts.Holding(dir)
	return m.Mountpoint == dir && m.Root == "/"
}

// awaitOrphans waits for the daemon's guardian. The end of a container's first process would kill
// it before it has told the cluster of the daemon's death.
func awaitOrphans() {
	for end := time.Now().Add(guardianTimeout); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if _, err := unix.Wait4(-1, nil, unix.WNOHANG, nil); errors.Is(err, unix.ECHILD) {
			return
		}
	}
}

func (s *storageNode) probes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /ready", func(w http.ResponseWriter, _ *http.Request) {
		if !s.ready.Load() {
			http.Error(w, "the node is not in sync yet, or has stopped", http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("GET /in-sync", func(w http.ResponseWriter, r *http.Request) {
		n, _, err := s.look(r.Context())
		if err == nil && n.Maintenance != nil {
			err = errors.New("the node is in maintenance")
		}
		if err = cmp.Or(err, lackOfSync(n)); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	return mux
}

// lackOfSync returns nil if a node serves, and has all the copies that it should have.
func lackOfSync(n manage.Node) error {
	switch {
	case n.Self == nil || !n.Self.Lease:
		return errors.New("the node is not in service")
	case n.InSync < n.Target || len(n.Self.Lacks) > 0:
		return fmt.Errorf("%d of the node's %d groups are in sync", n.InSync-len(n.Self.Lacks), n.Target)
	}
	return nil
}

// withOwnNode is withCluster with errors for people. SHEEP_ADDRESS names only this pod's node.
func withOwnNode(ctx context.Context, f func(*manage.Client) error) error {
	if err := withCluster(ctx, f); err != nil {
		return errors.New(status.Convert(err).Message())
	}
	return nil
}

// look asks the node about itself. A blank node belongs to no cluster.
func (s *storageNode) look(ctx context.Context) (n manage.Node, blank bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	err = withOwnNode(ctx, func(c *manage.Client) (err error) {
		if n, err = c.Node(ctx); err != nil {
			return err
		}
		if n.Self != nil && n.Self.Lease {
			s.served.Store(true)
			return nil
		}
		st, err := c.Status(ctx)
		blank = err == nil && st.Is == manage.Unformatted
		return err
	})
	return n, blank, err
}

// bringUp lets a blank node join, and makes the pod ready. It returns when ctx ends.
func (s *storageNode) bringUp(ctx context.Context) {
	for pause(ctx, lookInterval) {
		n, blank, err := s.look(ctx)
		if err == nil && lackOfSync(n) == nil {
			slog.Info("the node is in sync")
			s.ready.Store(true)
			<-ctx.Done()
		} else if blank {
			s.ready.Store(true)
			if err := s.join(ctx); err != nil {
				slog.Warn("cannot join the cluster", "err", err, "next", "if the join token has expired or is used up, replace it")
				pause(ctx, joinInterval)
			}
		}
	}
}

// join does nothing while there is no token.
func (s *storageNode) join(ctx context.Context) error {
	token, err := os.ReadFile(s.joinTokenFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	return withOwnNode(ctx, func(c *manage.Client) error { return c.Join(ctx, strings.TrimSpace(string(token))) })
}

// awaitTurn returns when the node is in maintenance, so that the cluster can spare it, or when
// turnWait has passed. It also waits for a node that is just down: that may be the one before it.
func (s *storageNode) awaitTurn(ctx context.Context) {
	if s.look(ctx); !s.served.Load() {
		return
	}
	limited, cancel := context.WithTimeout(ctx, s.turnWait)
	defer cancel()
	request := manage.MaintenanceRequest{Node: state.SelfName, Restart: true, Seconds: int(restartTime.Seconds())}
	for reported := ""; ; {
		err := withOwnNode(limited, func(c *manage.Client) error {
			_, err := c.StartMaintenance(limited, request)
			return err
		})
		if err == nil {
			slog.Info("it is this node's turn to stop")
			return
		}
		if why := err.Error(); why != reported && limited.Err() == nil {
			reported = why
			slog.Info("waiting for the turn to stop", "why", why)
		}
		if !pause(limited, lookInterval) {
			break
		}
	}
	if ctx.Err() == nil {
		slog.Warn("stopping out of turn; volumes may have to wait", "waited", s.turnWait)
	}
}

// pause sleeps, and reports whether ctx has not ended.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
