package main

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
)

// withNode calls f with the first node of SHEEP_ADDRESS that serves, and gives its error a code of
// gRPC.
func withNode(ctx context.Context, f func(addr string) error) error {
	list := nodes.Split(cmp.Or(os.Getenv("SHEEP_ADDRESS"), nodes.Configured().Own), 0)
	if len(list) == 0 {
		return invalid("SHEEP_ADDRESS names no node: use HOST[:PORT],...")
	}
	addr, err := nodes.Choose(ctx, list)
	if err == nil {
		err = f(addr)
	}
	code := codes.Internal // which all sidecars retry
	switch {
	case status.Code(err) != codes.Unknown:
		return err
	case ctx.Err() != nil:
		return status.FromContextError(ctx.Err()).Err()
	case manage.ReasonOf(err) == manage.BadRequest:
		code = codes.InvalidArgument
	case errors.As(err, new(*manage.ConnError)), errors.Is(err, manage.ErrNoAnswer), errors.Is(err, manage.ErrStarting):
		code = codes.Unavailable
	case errors.Is(err, fs.ErrPermission):
		code = codes.PermissionDenied
	case errors.Is(err, syscall.EBUSY):
		code = codes.FailedPrecondition
	case errors.Is(err, fs.ErrExist):
		code = codes.AlreadyExists
	case errors.Is(err, syscall.ENOSPC):
		code = codes.ResourceExhausted
	case errors.Is(err, fs.ErrNotExist):
		code = codes.NotFound
	}
	return status.Error(code, err.Error())
}

// withCluster calls f with a client. It reads the token each time, because the Secret may have
// changed.
func withCluster(ctx context.Context, f func(*manage.Client) error) error {
	return withNode(ctx, func(addr string) error {
		c := nodes.Admin(addr)
		defer c.Close()
		return f(c)
	})
}

// withData calls f with a client that can open VDIs.
func withData(ctx context.Context, f func(*client.Client) error) error {
	return withNode(ctx, func(addr string) error {
		token, err := nodes.Token()
		if err != nil {
			return err
		}
		id, network, log := nodes.ClientID("sheep-csi", token), nodes.Network(token, nodes.Home()...), slog.New(slog.DiscardHandler)
		w, err := client.Watch(ctx, client.WatchConfig{Nodes: []string{addr}, Net: network, ID: id, Logger: log})
		if err != nil {
			return err
		}
		defer w.Close()
		host, _ := os.Hostname()
		c, err := client.New(client.Config{Maps: w, Net: network, Propose: w.Propose, Latest: w.Latest, ID: id, Owner: "sheep-csi on " + host, Logger: log})
		if err != nil {
			return err
		}
		defer c.Close()
		return f(c)
	})
}

// do runs an operation on the cluster.
func do[In, Out any](ctx context.Context, op func(*manage.Client, context.Context, In) (Out, error), request In) error {
	return withCluster(ctx, func(c *manage.Client) error {
		_, err := op(c, ctx, request)
		return err
	})
}

// vdi is a VDI or a snapshot.
type vdi struct {
	Cluster     string // the part of its id that a rescue keeps
	Identity    uint64 // state.VDI.Identity
	Encryption  *state.Encryption
	Snapshot    bool
	ByRule      bool // the VDI's rule took this snapshot
	Restored    bool // this snapshot came from a backup or another cluster
	Protected   bool
	Name        string
	Tag         string
	Size        int64
	Copies      int
	Code        state.Coding
	Class       string
	Created     time.Time // of a snapshot
	MultiWriter bool
	Attributes  map[string]string
}

func (v vdi) isSnapshot() bool { return v.Snapshot }

// listVDIs returns the rows that keep accepts: of all VDIs, or of the one that is named.
func listVDIs(ctx context.Context, keep func(vdi) bool, name ...string) (rows []vdi, err error) {
	var m *state.Map
	err = withCluster(ctx, func(c *manage.Client) (err error) {
		if len(name) > 0 {
			m, err = familyOf(ctx, c, name[0])
		} else {
			m, err = c.Map(ctx)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, v := range manage.Living(m) {
		row := vdi{Snapshot: v.SnapID > 0, ByRule: v.ByRule, Protected: v.Protected(), Restored: v.Origin != "", Name: v.Name, Tag: v.Tag, Size: int64(v.Size), Copies: m.CopiesOf(v), Code: m.Pool(v.Pool).Code, Class: m.ClassOf(v), Created: v.Frozen,
			Cluster: state.BaseIdentity(m.Cluster), Identity: v.Identity(), Encryption: v.Encryption, MultiWriter: v.Shared, Attributes: manage.AttributesOf(v)}
		if (len(name) == 0 || v.Name == name[0]) && keep(row) {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// familyOf is Client.Family. A tenant cannot tell whether a VDI of others exists, so for it there
// is none. But an id that a driver has made stays an error: the orchestrator must not believe that
// such a volume is deleted or unpublished.
func familyOf(ctx context.Context, c *manage.Client, name string) (*state.Map, error) {
	m, err := c.Family(ctx, name)
	if !errors.Is(err, fs.ErrPermission) {
		return m, err
	}
	view, failure := c.Family(ctx, "")
	if failure != nil || !view.Hides(name) || view.ViewerTenant() == "" {
		return nil, err
	}
	if t := view.Tenants[0]; strings.HasPrefix(name, namePrefix) || strings.Contains(name, "."+namePrefix) {
		return nil, status.Errorf(codes.FailedPrecondition, "volume %q does not belong to tenant %s: new volumes need --prefix=%s, and older ones need their former token", name, t.Name, t.Prefix())
	}
	return view, nil
}

// findVolume returns a disk, or the code NotFound.
func findVolume(ctx context.Context, id string) (vdi, error) {
	if err := need("volume id", id); err != nil {
		return vdi{}, err
	}
	missing := status.Errorf(codes.NotFound, "there is no volume %q", id)
	if strings.ContainsAny(id, notInVolumeID) {
		return vdi{}, missing
	}
	rows, err := listVDIs(ctx, func(v vdi) bool { return !v.isSnapshot() }, id)
	if err != nil || len(rows) == 0 {
		return vdi{}, cmp.Or(err, missing)
	}
	return rows[0], nil
}

// The driver's attributes of a VDI.
const (
	// sourceKey names what the volume was made of. CreateVolume sets it last.
	sourceKey = "csi.source"
	// nodeKey and a node's id: the volume is published there. See tickets.go.
	nodeKey = "csi.node."
	// revisionKey and grantedKey keep two controllers from granting tickets at once.
	revisionKey = "csi.revision."
	grantedKey  = "csi.granted"
	// formattingKey says that mkfs began and did not finish. Its value is the volume's scope, so
	// it is void on a copy, and after a restore or a rollback.
	formattingKey = "csi.formatting"
)

func setAttribute(ctx context.Context, volume, key, value string) error {
	return do(ctx, (*manage.Client).SetAttribute, manage.SetAttributeRequest{Name: volume, Key: key, Value: &value})
}

func deleteAttribute(ctx context.Context, volume, key string) error {
	return ignore(codes.NotFound, do(ctx, (*manage.Client).DeleteAttribute, manage.AttributeRequest{Name: volume, Key: key}))
}
