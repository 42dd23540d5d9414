package image

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/fill"
)

// This file notices that an image changes while it is imported.

// stamp is the last time at which one of the image's regular files was modified, in seconds and
// their fraction. It is "" if there are none.
func (im *Image) stamp() (string, error) {
	var last time.Time
	for _, f := range im.parts {
		info, err := f.Stat()
		if err != nil {
			return "", err
		}
		if info.Mode().IsRegular() && info.ModTime().After(last) {
			last = info.ModTime()
		}
	}
	if last.IsZero() {
		return "", nil
	}
	return fmt.Sprintf("%d.%09d", last.Unix(), last.Nanosecond()), nil
}

// checkStamp fails if a file of the image was modified since it was opened.
func (im *Image) checkStamp() error {
	now, err := im.stamp()
	if err == nil && now != im.firstStamp {
		err = fmt.Errorf("%w: it was modified", fill.ErrChanged)
	}
	return err
}

// openParts adds the extents, backing files and data files of an image to its parts.
func (im *Image) openParts(ctx context.Context) error {
	var out bytes.Buffer
	var chain []struct {
		Filename string
		Specific struct {
			Data struct {
				DataFile string `json:"data-file"`
				Extents  []struct{ Filename string }
			}
		} `json:"format-specific"`
	}
	err := run(ctx, &out, im.passed, append([]string{"info", "--backing-chain", "--output=json"}, input(im.format, im.path)...)...)
	if err = cmp.Or(err, json.Unmarshal(out.Bytes(), &chain)); err != nil {
		return err
	}
	for i, layer := range chain {
		names := []string{layer.Specific.Data.DataFile}
		if i > 0 {
			names = append(names, layer.Filename)
		}
		for _, extent := range layer.Specific.Data.Extents {
			names = append(names, extent.Filename)
		}
		for _, name := range names {
			if f, err := os.Open(name); err == nil { // it may be a URL, for which the samples remain
				im.files, im.parts = append(im.files, f), append(im.parts, f)
			}
		}
	}
	im.firstStamp, err = im.stamp()
	return err
}

// unchanged calls read, and then fails if the image has changed meanwhile.
func (im *Image) unchanged(ctx context.Context, read func() error) error {
	before := im.fingerprint(ctx)
	if err := read(); err != nil {
		return err
	}
	err := bound(ctx, func(context.Context) error { return im.checkStamp() })
	if err == nil && before != nil {
		if after := im.fingerprint(ctx); after != nil {
			err = before.Compare(after)
		}
	}
	if errors.Is(err, fill.ErrChanged) {
		return fmt.Errorf("%w; stop its guest, or import a snapshot of it", err)
	}
	return err
}

// fingerprint returns that of a device or an NBD export, which have no time of modification. It is
// nil for other images, and if it cannot be read.
func (im *Image) fingerprint(ctx context.Context) *fill.Fingerprint {
	if im.firstStamp != "" || im.File == nil && !Remote(im.path) {
		return nil
	}
	d, err := im.openDisk(ctx)
	if err != nil {
		return nil
	}
	defer d.Close() // a server may take only one client
	f, err := fill.TakeFingerprint(ctx, d)
	if err != nil {
		return nil
	}
	return f
}
