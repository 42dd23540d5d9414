package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/hostdir"
	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Step is what a drive needs.
type Step string

const (
	Format Step = "format" // and mount
	Mount  Step = "mount"
	Keep   Step = "keep" // it is mounted
)

// Drive is a block device of the node.
type Drive struct {
	Path string `json:"path"`
	Dir  string `json:"dir"`
	Step Step   `json:"step"`

	dev        uint64
	size       int64
	kind, uuid string // of its file system
	holds      contents
}

const (
	// blankBytes must be zero at the start of a blank drive. That covers the first partition of a
	// drive whose partition table is lost, and is within what "Wipe Disk" of Proxmox VE erases.
	blankBytes = 16 << 20
	// sizeMin leaves room for the journal and some data.
	sizeMin = 1 << 30
	// bytesPerInode gives 15 million files for each TB, whose tables take 0.4 % of the drive. A TB
	// of shards has a million files, and more if the data compresses. Sparse objects are smaller
	// too.
	bytesPerInode = "65536"

	// intentFile names the drive on which mkfs runs. mkfs writes the signature last, so its remains
	// cannot be told from unknown data otherwise.
	intentFile = string(hostdir.Default) + "/formatting"
)

// ownLabel tells a drive that this machine has formatted from one of another machine that sees the
// same drives.
func ownLabel() string {
	host, _ := os.Hostname()
	return fmt.Sprint("sheep-", crc32.ChecksumIEEE([]byte(host)))
}

// examine finds out what a drive needs, or why it cannot be used. Only a mounted drive gets a Dir.
func examine(ctx context.Context, path string) (*Drive, error) {
	var st syscall.Stat_t
	if err := syscall.Stat(path, &st); err != nil || st.Mode&syscall.S_IFMT != syscall.S_IFBLK {
		return nil, fmt.Errorf("%s is not a block device: lsblk lists the drives", path)
	}
	d := &Drive{Path: path, dev: uint64(st.Rdev)}
	mounts, err := mountPoints(d.dev)
	if err != nil {
		return nil, err
	}
	listed, err := run(ctx, "wipefs", "--noheadings", "--output", "TYPE", path) // without -a it only lists
	if err != nil {
		return nil, fmt.Errorf("cannot read the signatures of %s: %w", path, err)
	}
	signatures := slices.Compact(slices.Sorted(strings.FieldsSeq(listed)))
	if len(mounts) > 0 {
		return d, d.examineMounted(ctx, mounts)
	}
	if err := d.checkUnused(len(signatures) == 0); err != nil {
		return nil, err
	}
	if len(signatures) == 0 {
		d.Step, d.holds.empty = Format, true
		return d, nil
	}
	if len(signatures) == 1 && peekers[signatures[0]] != nil {
		if ours, err := d.examineFileSystem(ctx); ours || err != nil {
			return d, err
		}
	}
	return nil, d.notEmpty("a signature of " + strings.Join(signatures, ", "))
}

func (d *Drive) notEmpty(what string) error {
	return fmt.Errorf("%s is not empty: it has %s. Check the name with lsblk -f. To give up all that is on it, run: %s", d.Path, what, d.eraseCommand())
}

// eraseCommand makes the drive blank.
func (d *Drive) eraseCommand() string {
	path, flags := state.Quote(d.Path), "-a"
	// wipefs erases a table within a partition only by force. Otherwise it shall refuse a busy
	// drive.
	mapped, _ := os.ReadFile(d.sysfs("dm/uuid"))
	if _, err := os.Stat(d.sysfs("partition")); err == nil || bytes.HasPrefix(mapped, []byte("part")) {
		flags = "-af"
	}
	command := fmt.Sprintf("wipefs %s %s && blkdiscard -fz -l %dM %[2]s", flags, path, blankBytes>>20)
	if d.hasPartitions() { // the kernel may remember them without a table
		command = "partx -d --nr 1:255 " + path + " && " + command
	}
	return command
}

func (d *Drive) hasPartitions() bool {
	parts, _ := filepath.Glob(d.sysfs("*/partition"))
	return len(parts) > 0
}

func (d *Drive) examineMounted(ctx context.Context, mounts []string) (err error) {
	d.Step, d.Dir = Keep, mounts[0]
	if slices.Contains(mounts, dataDir) {
		d.Dir = dataDir
	}
	label, err := d.readTags(ctx)
	if err != nil {
		return err
	}
	if d.holds, err = readContents(d.Dir); err != nil {
		return err
	}
	// A node that was killed while it took the drive in has left the beginnings of a store.
	further := strings.HasPrefix(d.Dir, furtherDirs)
	prepared := label == ownLabel() && (d.holds.empty || further) || further && d.holds.empty
	if d.Dir != dataDir && (d.holds.node != nil || d.holds.store == "" && !prepared) {
		return fmt.Errorf("%s is in use: it is mounted at %s", d.Path, d.Dir)
	}
	return nil
}

// examineFileSystem reports whether it is that of a node, or one that an earlier setup has made.
func (d *Drive) examineFileSystem(ctx context.Context) (ours bool, err error) {
	label, err := d.readTags(ctx)
	if err != nil {
		return false, err
	}
	if d.holds, err = peek(ctx, d.Path, d.kind); err != nil {
		return false, fmt.Errorf("%s has a file system that cannot be read: %w; check it with fsck", d.Path, err)
	}
	d.Step = Mount
	return d.holds.cluster() != "" || d.holds.store != "" && d.holds.node == nil || label == ownLabel(), nil
}

// readTags sets kind and uuid.
func (d *Drive) readTags(ctx context.Context) (label string, err error) {
	text, err := run(ctx, "blkid", "-p", "-o", "export", d.Path)
	tags := map[string]string{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		tags[name] = value
	}
	if d.kind, d.uuid = tags["TYPE"], tags["UUID"]; err == nil && (d.kind == "" || d.uuid == "") {
		err = fmt.Errorf("%s has no file system with a UUID", d.Path)
	}
	return tags["LABEL"], err
}

func (d *Drive) sysfs(name string) string {
	return "/sys/dev/block/" + deviceNumber(d.dev) + "/" + name
}

// checkUnused refuses a drive that the kernel uses, and with blank also one that has any data.
func (d *Drive) checkUnused(blank bool) error {
	// O_EXCL fails for swap, members of RAID and LVM, and mounts in any namespace.
	f, err := os.OpenFile(d.Path, os.O_RDONLY|os.O_EXCL, 0)
	if errors.Is(err, syscall.EBUSY) {
		return fmt.Errorf("%s is in use: lsblk %[1]s may show by what", d.Path)
	} else if err != nil {
		return err
	}
	defer f.Close()
	if d.size, err = f.Seek(0, io.SeekEnd); err != nil {
		return err
	}
	if ro, _ := os.ReadFile(d.sysfs("ro")); bytes.HasPrefix(ro, []byte("1")) {
		return fmt.Errorf("%s is read-only", d.Path)
	}
	if !blank {
		return nil
	}
	if d.hasPartitions() {
		return d.notEmpty("partitions")
	}
	if d.size < sizeMin {
		return fmt.Errorf("%s has only %s: a drive needs at least %s", d.Path, units.Human(uint64(d.size)), units.Human(uint64(sizeMin)))
	}
	start := make([]byte, blankBytes)
	if _, err := f.ReadAt(start, 0); err != nil {
		return err
	}
	if intent, _ := readOptional(intentFile); intent != d.intent() && len(bytes.TrimLeft(start, "\x00")) > 0 {
		return d.notEmpty("data of an unknown kind at its start")
	}
	return nil
}

// intent identifies the drive as well as the kernel can, since names may change with a reboot.
func (d *Drive) intent() string {
	text := fmt.Sprintln(d.Path, d.size)
	for _, name := range []string{"wwid", "device/wwid", "serial", "dm/uuid", "loop/backing_file", "start", "../wwid", "../device/wwid"} {
		id, _ := os.ReadFile(d.sysfs(name))
		text += string(id)
	}
	return text
}

func (d *Drive) describe() string {
	switch {
	case d.Step == Format:
		return fmt.Sprintf("FORMAT this blank drive of %s with ext4, and mount it at %s", units.Human(uint64(d.size)), d.Dir)
	case d.Step == Keep:
		return "keep it mounted at " + d.Dir
	case d.holds.empty:
		return "mount it at " + d.Dir
	}
	return "mount it at " + d.Dir + ", and keep the node's data on it"
}

// prepare formats and mounts the drive, as far as that is still needed.
func (d *Drive) prepare(ctx context.Context, out io.Writer) error {
	if d.Step == Format {
		fmt.Fprintf(out, "Formatting %s\n", d.Path)
		if err := d.format(ctx); err != nil {
			return err
		}
	}
	if intent, _ := readOptional(intentFile); strings.HasPrefix(intent, d.Path+" ") {
		if err := errors.Join(os.Remove(intentFile), durable.SyncDir(filepath.Dir(intentFile))); err != nil {
			return err
		}
	}
	table, err := readFstab()
	if err == nil && table.source(d.Dir) == "" {
		err = replaceFile(fstabFile, string(table.with(d.uuid, d.Dir, d.kind)))
	}
	if err == nil {
		_, err = run(ctx, "systemctl", "daemon-reload")
	}
	if err != nil || d.Step == Keep {
		return err
	}
	if err := os.MkdirAll(d.Dir, 0o700); err != nil {
		return err
	}
	if dirs, _ := mountPoints(d.dev); !slices.Contains(dirs, d.Dir) { // systemd may have been quicker
		if _, err := run(ctx, "mount", "-t", d.kind, d.Path, d.Dir); err != nil {
			return err
		}
	}
	// The mount has replayed the journal, so the drive may hold more than it seemed to.
	d.Step = Keep
	if d.holds, err = readContents(d.Dir); err == nil && d.holds.empty {
		err = os.Chmod(d.Dir, 0o700)
	}
	return err
}

// format examines the drive again, since the operator may have thought about the plan for long.
func (d *Drive) format(ctx context.Context) error {
	now, err := examine(ctx, d.Path)
	if err != nil {
		return err
	}
	if now.Step != Format || now.dev != d.dev || now.size != d.size {
		return errors.New("it has changed since the plan was shown")
	}
	if err := os.MkdirAll(filepath.Dir(intentFile), 0o700); err != nil {
		return err
	}
	if err := durable.WriteFile(intentFile, []byte(d.intent()), 0o600); err != nil {
		return err
	}
	if _, err := run(ctx, "mkfs.ext4", "-q", "-m", "0", "-i", bytesPerInode, "-L", ownLabel(), d.Path); err != nil {
		return err
	}
	_, err = d.readTags(ctx)
	return err
}
