package main

import (
	"cmp"
	"context"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// order is a checked request for a volume.
type order struct {
	*csi.CreateVolumeRequest
	parameters
	id           string
	fromSnapshot string
	fromVolume   string
}

// source is the value of sourceKey. No volume's id has a slash.
func (o order) source() string { return cmp.Or(o.fromSnapshot, o.fromVolume, "/dev/zero") }

func parseOrder(req *csi.CreateVolumeRequest) (order, error) {
	p, err := parseParameters(req.Parameters, req.MutableParameters)
	o := order{
		CreateVolumeRequest: req,
		parameters:          p,
		id:                  namePrefix + safeName(req.Name),
		fromSnapshot:        req.VolumeContentSource.GetSnapshot().GetSnapshotId(),
		fromVolume:          req.VolumeContentSource.GetVolume().GetVolumeId(),
	}
	if req.VolumeContentSource != nil {
		err = cmp.Or(err, need("id of the content source", o.fromSnapshot+o.fromVolume))
	}
	return o, cmp.Or(need("name", req.Name), checkCapabilities(req.VolumeCapabilities...), err)
}

// CreateVolume takes several steps. A repeated call finishes the work of an interrupted one.
func (c *controller) CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	o, err := parseOrder(req)
	if err != nil {
		return nil, err
	}
	topology, err := c.cluster.topology(ctx, req.AccessibilityRequirements.GetRequisite()...)
	if err != nil {
		return nil, err
	}
	if err := c.busy.begin(o.id); err != nil {
		return nil, err
	}
	defer c.busy.end(o.id)

	v, err := findVolume(ctx, o.id)
	isNew := status.Code(err) == codes.NotFound
	if isNew {
		if err = o.makeVDI(ctx); err == nil {
			v, err = findVolume(ctx, o.id)
		}
	}
	if err != nil {
		return nil, err
	}
	if v.Attributes[sourceKey] == "" {
		v.Size, err = o.finish(ctx, v)
	} else if !o.matches(v) {
		err = status.Errorf(codes.AlreadyExists, "volume %q exists with another size, source, access mode or number of copies", o.id)
	}
	if code := status.Code(err); isNew && (code == codes.InvalidArgument || code == codes.OutOfRange) {
		// The orchestrator never learns of this VDI, so it would never delete it.
		err = cmp.Or(do(ctx, (*manage.Client).DeleteVDI, manage.DeleteRequest{Name: o.id}), err)
	}
	volume := &csi.Volume{VolumeId: o.id, CapacityBytes: v.Size, ContentSource: req.VolumeContentSource, AccessibleTopology: topology}
	return &csi.CreateVolumeResponse{Volume: volume}, err
}

func (o order) makeVDI(ctx context.Context) error {
	size, err := sizeFor(o.CapacityRange, 0)
	switch {
	case err != nil:
		return err
	case o.fromSnapshot != "":
		s, err := findSnapshot(ctx, o.fromSnapshot)
		if err != nil {
			return err
		}
		return do(ctx, (*manage.Client).CreateVDI, manage.CreateRequest{Name: o.id, From: s.Name + ":" + s.Tag})
	case o.fromVolume != "":
		tag := clonePrefix + o.id
		if err := ignore(codes.AlreadyExists, do(ctx, (*manage.Client).TakeSnapshot, manage.SnapshotRequest{Name: o.fromVolume, Tag: tag})); err != nil {
			return err
		}
		return do(ctx, (*manage.Client).CreateVDI, manage.CreateRequest{Name: o.id, From: o.fromVolume + ":" + tag})
	}
	return do(ctx, (*manage.Client).CreateVDI, manage.CreateRequest{Name: o.id, Size: uint64(size), Copies: o.copies,
		MultiWriter: slices.ContainsFunc(o.VolumeCapabilities, multiWriter)})
}

// finish does the steps after makeVDI, and returns the volume's size.
func (o order) finish(ctx context.Context, v vdi) (int64, error) {
	if o.fromVolume != "" {
		if err := deleteSnapshot(ctx, vdi{Name: o.fromVolume, Tag: clonePrefix + o.id}); err != nil {
			return 0, err
		}
	}
	if err := o.suits(v); err != nil {
		return 0, err
	}
	size, err := grow(ctx, v, o.CapacityRange)
	if err != nil {
		return 0, err
	}
	if err := setLimits(ctx, v, o.limits); err != nil {
		return 0, err
	}
	return size, setAttribute(ctx, o.id, sourceKey, o.source())
}

// suits checks the properties that a VDI has for life.
func (o order) suits(v vdi) error {
	if o.copies > 0 && o.copies != v.Copies {
		return invalid("volume %q cannot have %d copies: its source has %d", o.id, o.copies, v.Copies)
	}
	return v.allows(o.VolumeCapabilities...)
}

// matches says whether a finished volume fulfils the order.
func (o order) matches(v vdi) bool {
	size, err := sizeFor(o.CapacityRange, v.Size)
	return err == nil && size == v.Size && v.Attributes[sourceKey] == o.source() && o.suits(v) == nil
}
