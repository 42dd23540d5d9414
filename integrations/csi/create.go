package main

import (
	"cmp"
	"context"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// order is a checked request for a volume.
type order struct {
	*csi.CreateVolumeRequest
	parameters
	id           string
	fromSnapshot string
	fromVolume   string
	key          *crypt.Key // nil: the volume is plain
}

// source is the value of sourceKey. No volume's id has a slash.
func (o order) source() string { return cmp.Or(o.fromSnapshot, o.fromVolume, "/dev/zero") }

func parseOrder(req *csi.CreateVolumeRequest, names prefix) (order, error) {
	p, err := parseParameters(req.Parameters, req.MutableParameters)
	o := order{
		CreateVolumeRequest: req,
		parameters:          p,
		id:                  names.volumeID(req.Name),
		fromSnapshot:        req.VolumeContentSource.GetSnapshot().GetSnapshotId(),
		fromVolume:          req.VolumeContentSource.GetVolume().GetVolumeId(),
	}
	if err == nil {
		o.key, err = keyOfNewVolume(p.encrypted, req.Secrets)
	}
	if req.VolumeContentSource != nil {
		err = cmp.Or(err, need("id of the content source", o.fromSnapshot+o.fromVolume))
	}
	return o, cmp.Or(need("name", req.Name), checkCapabilities(req.VolumeCapabilities...), err)
}

// CreateVolume takes several steps. A repeated call finishes the work of an interrupted one.
func (c *controller) CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	o, err := parseOrder(req, c.prefix)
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

	v, isNew, err := o.findOrMake(ctx)
	if o.fromVolume != "" {
		err = cmp.Or(err, discard(ctx, o.fromVolume, clonePrefix+o.id))
	}
	if err != nil {
		return nil, err
	}
	if v.Attributes[sourceKey] == "" {
		v.Size, err = o.finish(ctx, v)
	} else if !o.matches(v) {
		err = status.Errorf(codes.AlreadyExists, "volume %q exists with another size, source, access mode or parameter", o.id)
	}
	if code := status.Code(err); isNew && (code == codes.InvalidArgument || code == codes.OutOfRange || code == codes.ResourceExhausted) {
		// The orchestrator never learns of this VDI, so it would never delete it.
		err = cmp.Or(discard(ctx, o.id, ""), err)
	}
	volume := &csi.Volume{VolumeId: o.id, CapacityBytes: v.Size, ContentSource: req.VolumeContentSource, AccessibleTopology: topology}
	return &csi.CreateVolumeResponse{Volume: volume}, err
}

// discard deletes a VDI or a snapshot that CreateVolume has made and no longer needs. It bypasses
// the trash, where the attempts at one volume would push out what a tenant has deleted.
func discard(ctx context.Context, name, tag string) error {
	return ignore(codes.NotFound, withCluster(ctx, func(c *manage.Client) error {
		m, err := c.Family(ctx, "")
		if err == nil && !m.Hides(name) {
			_, err = c.Do(ctx, state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snap: tag, Purge: true}})
		}
		return err
	}))
}

// findOrMake returns the volume's VDI, and whether this call has made it.
func (o order) findOrMake(ctx context.Context) (v vdi, isNew bool, err error) {
	if v, err = findVolume(ctx, o.id); status.Code(err) != codes.NotFound {
		return v, false, err
	}
	failure := o.makeVDI(ctx) // another controller may be faster
	if v, err = findVolume(ctx, o.id); status.Code(err) == codes.NotFound {
		err = cmp.Or(ignore(codes.AlreadyExists, failure), status.Errorf(codes.Aborted, "another controller works on %q: try again", o.id))
	}
	return v, failure == nil, err
}

func (o order) makeVDI(ctx context.Context) error {
	size, err := sizeFor(o.CapacityRange, 0, sectorOf(o.encrypted))
	for _, use := range o.VolumeCapabilities { // a volume may be larger than requested
		if least := fileSystems[use.GetMount().GetFsType()].least; err == nil && size < least && o.VolumeContentSource == nil {
			size, err = sizeFor(o.CapacityRange, least, sectorOf(o.encrypted))
		}
	}
	r := manage.CreateRequest{Name: o.id, MultiWriter: slices.ContainsFunc(o.VolumeCapabilities, multiWriter)}
	switch {
	case err != nil:
	case o.fromSnapshot != "":
		var s vdi
		s, err = findSnapshot(ctx, o.fromSnapshot)
		r.From = s.Name + ":" + s.Tag
	case o.fromVolume != "":
		tag := clonePrefix + o.id
		if _, err = findVolume(ctx, o.fromVolume); err == nil {
			err = ignore(codes.AlreadyExists, do(ctx, (*manage.Client).TakeSnapshot, manage.SnapshotRequest{Name: o.fromVolume, Tag: tag}))
		}
		r.From = o.fromVolume + ":" + tag
	default:
		r.Size, r.Copies, r.Class = uint64(size), o.copies, o.class
		r.Code, r.Compress = o.code, o.compress
		if o.key != nil {
			r.Encryption = o.key.Wrap(crypt.NewDataKey())
		}
	}
	if err != nil {
		return err
	}
	return do(ctx, (*manage.Client).CreateVDI, r)
}

// finish does the steps after makeVDI, and returns the volume's size.
func (o order) finish(ctx context.Context, v vdi) (int64, error) {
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

// suits checks the properties that makeVDI gives. A clone shares its source's blocks, so it has the
// same copies, code and drive class, whatever the order says.
func (o order) suits(v vdi) error {
	code, _ := manage.CodingOf(o.copies, o.code, o.compress)
	has := state.Layout{Copies: v.Copies, Code: v.Code}
	want := has.With(o.copies, code, "")
	switch {
	case o.encrypted != (v.Encryption != nil):
		return invalid("volume %q needs encrypted=%t: a clone is encrypted as its source is", o.id, v.Encryption != nil)
	case o.VolumeContentSource == nil && o.copies > 0 && o.copies != v.Copies:
		return invalid("volume %q has %d copies instead of %d", o.id, v.Copies, o.copies)
	case o.VolumeContentSource == nil && want != has:
		return invalid("volume %q has %s instead of %s", o.id, has.Redundancy(), want.Redundancy())
	case o.VolumeContentSource == nil && o.class != "" && o.class != cmp.Or(v.Class, state.AnyClass):
		return invalid("volume %q does not have the class %s", o.id, o.class)
	}
	return v.allows(o.VolumeCapabilities...)
}

// matches says whether a finished volume fulfils the order.
func (o order) matches(v vdi) bool {
	size, err := sizeFor(o.CapacityRange, v.Size, sectorOf(o.encrypted))
	return err == nil && size == v.Size && v.Attributes[sourceKey] == o.source() && o.suits(v) == nil
}
