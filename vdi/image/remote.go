package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"github.com/sheepdog-go/sheepdog/internal/wait"
)

var remote = regexp.MustCompile(`^nbd(\+tcp|\+unix)?://`)

// Remote says that an image is a disk of an NBD server.
func Remote(name string) bool { return remote.MatchString(name) }

var olderAddress = regexp.MustCompile(`^nbd:(?:unix:(.+?)|([^/]+?:\d+))(?::exportname=(.*))?$`)

// URIOf returns the URI for an address in QEMU's older forms, nbd:unix:SOCKET and nbd:HOST:PORT. It
// returns "" for other names.
func URIOf(name string) string {
	switch part := olderAddress.FindStringSubmatch(name); {
	case part == nil:
		return ""
	case part[1] != "":
		return socketURI(part[1], part[3])
	default:
		return "nbd://" + part[2] + "/" + url.PathEscape(part[3])
	}
}

// socketURI is the address of an export behind a unix socket. QEMU does not read + as a space.
func socketURI(socket, export string) string {
	escaped := strings.NewReplacer("+", "%20", "%2F", "/").Replace(url.QueryEscape(socket))
	return "nbd+unix:///" + url.PathEscape(export) + "?socket=" + escaped
}

var errServerEnded = errors.New("the NBD server has ended after the first connection, and an import needs several: " +
	"start qemu-nbd or sheep-nbd again with -t")

// openExport measures the disk of an NBD server, and refuses one that is the file of an image.
func (im *Image) openExport(caller context.Context) (err error) {
	ctx, cancel := context.WithTimeoutCause(caller, nbdGreetingMax, errNoAnswer)
	defer cancel()
	if im.Size, err = Size(ctx, Raw, im.path); err != nil || im.Size < sector {
		return err
	}
	c, err := dialNBD(ctx, im.path)
	if err != nil && !errors.Is(err, errOldProtocol) && wait.Sleep(ctx, nbdPartingMax) == nil {
		c, err = dialNBD(ctx, im.path) // a server for one client may not have seen the first leave
	}
	if err != nil {
		if _, err := Size(ctx, Raw, im.path); err != nil && ctx.Err() == nil {
			return errServerEnded
		}
		return cmp.Or(context.Cause(ctx), im.unexamined(err)) // qemu-img knows older protocols too
	}
	defer c.close()
	head, tail := make([]byte, tableHeadBytes), make([]byte, sector)
	if err := c.readAt(ctx, head, 0); err != nil {
		return cmp.Or(context.Cause(caller), im.unexamined(err))
	}
	if err := im.doubt(Shortfall(head, im.Size)); err != nil || im.o.Format == Raw {
		return err
	}
	k := byContent(head[:headBytes])
	if k == nil && c.size >= sector && c.readAt(ctx, tail, c.size-sector) == nil && footerOf(tail, c.size-sector) {
		k = byName(".vhd")
	}
	switch {
	case k == nil:
		return context.Cause(ctx)
	case k.isFormat():
		return fmt.Errorf("the export is the file of a %s image, not the disk in it: import that file, or serve its disk with `qemu-nbd -r -t -e 0 -f %s FILE` %s",
			k.name, driver(k.name), rawHint)
	case k.refusal != "":
		return fmt.Errorf("the export is %s: %s %s", k.name, k.refusal, rawHint)
	}
	return fmt.Errorf("the export is a %s file, not a disk: import that file %s", k.name, rawHint)
}

// unexamined refuses a source whose beginning cannot be read, unless it is known to be raw.
func (im *Image) unexamined(why error) error {
	if im.o.Format == Raw {
		return nil
	}
	return fmt.Errorf("%w, so its format is not known %s", why, rawHint)
}
