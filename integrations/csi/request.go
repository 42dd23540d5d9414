package main

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	sectorBytes  = 512
	defaultBytes = 1 << 30
	maxBytes     = 1 << 54 // the largest VDI
)

// sizeFor picks a size within a range. A volume is never smaller than its source, which has least
// bytes.
func sizeFor(r *csi.CapacityRange, least, sector int64) (int64, error) {
	if r.GetRequiredBytes() < 0 || r.GetLimitBytes() < 0 {
		return 0, invalid("the capacity is negative")
	}
	limit := min(cmp.Or(r.GetLimitBytes(), maxBytes), maxBytes) &^ (sector - 1)
	size := cmp.Or(max(r.GetRequiredBytes(), least), min(defaultBytes, limit), sector)
	if size > limit {
		return 0, status.Errorf(codes.OutOfRange, "the volume needs %d bytes, and the limit in whole sectors is %d", size, limit)
	}
	return (size + sector - 1) &^ (sector - 1), nil
}

// limitKeys are the parameters that can change later. They are settings of `sheep vdi set`.
var limitKeys = []string{"iops", "bandwidth", "burst"}

// parameters come from a StorageClass and a VolumeAttributesClass.
type parameters struct {
	copies    int    // 0: the cluster's default
	class     string // of drives; "": the cluster's default
	code      string // K:M, in place of copies
	compress  *bool
	encrypted bool
	limits    map[string]string
}

func parseParameters(fixed, mutable map[string]string) (p parameters, err error) {
	p.limits = map[string]string{}
	for key, value := range fixed {
		switch _, replaced := mutable[key]; {
		case replaced, strings.HasPrefix(key, "csi.storage.k8s.io/"):
		case key == "copies" && strings.Contains(value, ":"):
			if _, err := state.ParseCoding(value); err != nil {
				return p, invalid("%v", err)
			}
			p.code = value
		case key == "compress":
			compress, err := strconv.ParseBool(value)
			if err != nil {
				return p, invalid("compress is %q: use true or false", value)
			}
			p.compress = &compress
		case key == "copies":
			if p.copies, err = strconv.Atoi(value); err != nil || p.copies < 1 {
				return p, invalid("copies is %q: use a number from 1 on, or an erasure code such as 4:2", value)
			}
		case key == "class":
			if err := state.CheckClassName(value); err != nil {
				return p, invalid("%v", err)
			}
			p.class = value
		case key == "encrypted":
			if p.encrypted, err = strconv.ParseBool(value); err != nil {
				return p, invalid("encrypted is %q: use true or false", value)
			}
		case slices.Contains(limitKeys, key):
			p.limits[key] = value
		default:
			return p, invalid("there is no parameter %q: use copies, compress, class, encrypted, %s", key, strings.Join(limitKeys, ", "))
		}
	}
	for key, value := range mutable {
		if !slices.Contains(limitKeys, key) {
			return p, invalid("%q cannot be changed: use %s", key, strings.Join(limitKeys, ", "))
		}
		p.limits[key] = value
	}
	return p, nil
}

// checkCapabilities refuses uses that no volume allows.
func checkCapabilities(list ...*csi.VolumeCapability) error {
	if len(list) == 0 {
		return invalid("the request has no volume capability")
	}
	for _, c := range list {
		_, known := fileSystems[c.GetMount().GetFsType()]
		switch {
		case c.GetAccessType() == nil || hasMode(c, csi.VolumeCapability_AccessMode_UNKNOWN):
			return invalid("a volume capability needs an access type and an access mode")
		case hasMode(c, csi.VolumeCapability_AccessMode_MULTI_NODE_SINGLE_WRITER):
			return invalid("readers beside one writer are not supported: let the readers use a clone")
		case multiWriter(c) && c.GetBlock() == nil:
			return invalid("several nodes cannot write one file system: use a block volume, or one node")
		case !known && c.GetMount().GetFsType() != "":
			return invalid("the file system %q is not supported: use ext4 or xfs", c.GetMount().GetFsType())
		}
	}
	return nil
}

// allows refuses uses that this volume does not allow.
func (v vdi) allows(list ...*csi.VolumeCapability) error {
	if slices.ContainsFunc(list, multiWriter) && !v.MultiWriter {
		return invalid("volume %q takes one writer at a time: `sheep vdi share` changes that", v.Name)
	}
	return checkCapabilities(list...)
}

func hasMode(c *csi.VolumeCapability, modes ...csi.VolumeCapability_AccessMode_Mode) bool {
	return slices.Contains(modes, c.GetAccessMode().GetMode())
}

func multiWriter(c *csi.VolumeCapability) bool {
	return hasMode(c, csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER)
}

func readerOnly(c *csi.VolumeCapability) bool {
	return hasMode(c, csi.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY, csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY)
}
