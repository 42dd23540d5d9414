package main

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/nodes"
)

// withCluster calls f with a client of the first node of SHEEP_ADDRESS that serves, and gives its
// error a code of gRPC. It reads the token each time, because the Secret may have changed.
func withCluster(ctx context.Context, f func(*manage.Client) error) error {
	list := nodes.Split(cmp.Or(os.Getenv("SHEEP_ADDRESS"), nodes.Configured().Own), 0)
	if len(list) == 0 {
		return invalid("SHEEP_ADDRESS names no node: use HOST[:PORT],...")
	}
	addr, err := nodes.Choose(ctx, list)
	if err == nil {
		c := nodes.Admin(addr)
		defer c.Close()
		err = f(c)
	}
	code := codes.FailedPrecondition
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return status.FromContextError(ctx.Err()).Err()
	case manage.ReasonOf(err) == manage.BadRequest:
		code = codes.InvalidArgument
	case errors.As(err, new(*manage.ConnError)), errors.Is(err, manage.ErrNoAnswer), errors.Is(err, manage.ErrStarting):
		code = codes.Unavailable
	case errors.Is(err, fs.ErrExist):
		code = codes.AlreadyExists
	case errors.Is(err, syscall.ENOSPC):
		code = codes.ResourceExhausted
	case errors.Is(err, fs.ErrNotExist):
		code = codes.NotFound
	}
	return status.Error(code, err.Error())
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
	Snapshot    bool
	Name        string
	Tag         string
	Size        int64
	Copies      int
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
			m, err = c.Family(ctx, name[0])
		} else {
			m, err = c.Map(ctx)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, v := range manage.Living(m) {
		row := vdi{Snapshot: v.SnapID > 0, Name: v.Name, Tag: v.Tag, Size: int64(v.Size), Copies: m.CopiesOf(v), Created: v.Frozen,
			MultiWriter: v.Shared, Attributes: manage.AttributesOf(v)}
		if (len(name) == 0 || v.Name == name[0]) && keep(row) {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// findVolume returns a disk, or the code NotFound.
func findVolume(ctx context.Context, id string) (vdi, error) {
	if err := need("volume id", id); err != nil {
		return vdi{}, err
	}
	missing := status.Errorf(codes.NotFound, "there is no volume %q", id)
	if strings.ContainsAny(id, ":/\x00") {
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
	// nodeKey and a node's id: the volume is published there. See publish.go.
	nodeKey = "csi.node."
	// formattingKey says that mkfs began and did not finish.
	formattingKey = "csi.formatting"
)

func setAttribute(ctx context.Context, volume, key, value string) error {
	return do(ctx, (*manage.Client).SetAttribute, manage.SetAttributeRequest{Name: volume, Key: key, Value: &value})
}

func deleteAttribute(ctx context.Context, volume, key string) error {
	return ignore(codes.NotFound, do(ctx, (*manage.Client).DeleteAttribute, manage.AttributeRequest{Name: volume, Key: key}))
}
