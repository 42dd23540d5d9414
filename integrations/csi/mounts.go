package main

import (
	"fmt"
	"strings"

	"golang.org/x/sys/unix"
)

// kernelMounts are true mounts.
type kernelMounts struct{}

func (kernelMounts) mounted(path string) (bool, error) {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, 0, 0, &st); err != nil && err != unix.ENOENT {
		return false, fmt.Errorf("statx %q: %w", path, err)
	}
	return st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0, nil
}

// mount leaves it to mount(8) to tell the kernel's flags from the file system's options.
func (kernelMounts) mount(device, path, fsType string, options []string) error {
	return tool("mount", "-t", fsType, "-o", strings.Join(append([]string{"defaults"}, options...), ","), "--", device, path)
}

// bind makes the mount read-only before it appears. A later change would not propagate from the
// driver's container to the host.
func (m kernelMounts) bind(source, target string, readOnly bool) error {
	if mounted, err := m.mounted(target); mounted || err != nil {
		return err
	}
	tree, err := unix.OpenTree(unix.AT_FDCWD, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return fmt.Errorf("open the mount %q: %w", source, err)
	}
	defer unix.Close(tree)
	if readOnly {
		err = unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	}
	if err == nil {
		err = unix.MoveMount(tree, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH)
	}
	if err != nil {
		return fmt.Errorf("bind %q to %q: %w", source, target, err)
	}
	return nil
}

// unmount does not look first, because a failed file system answers no statx.
func (kernelMounts) unmount(path string) error {
	if err := unix.Unmount(path, 0); err != nil && err != unix.EINVAL && err != unix.ENOENT {
		return fmt.Errorf("unmount %q: %w", path, err)
	}
	return nil
}

func (m kernelMounts) grow(device, path string) error {
	var st unix.Statfs_t
	if mounted, _ := m.mounted(path); !mounted || unix.Statfs(path, &st) != nil {
		return fmt.Errorf("no working file system is mounted at %q", path)
	}
	if st.Type == unix.XFS_SUPER_MAGIC {
		return tool("xfs_growfs", "-d", path)
	}
	return tool("resize2fs", device)
}
