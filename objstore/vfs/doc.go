// Package vfs is the edge between the store and the disk: the few calls the store makes, the
// operating system's implementation of them (OS), and in sub-package simfs a simulated disk on
// which power can be cut.
//
// Names are paths as the operating system takes them. Errors wrap what package fs and package
// syscall define.
//
// A node relies only on what ext4, XFS, btrfs and ZFS all promise. The lists below have each call
// on which durability or space depends, with its users. Functions in brackets are those of Linux
// 6.1 and OpenZFS 2.1.
//
// # Durability
//
// fdatasync and fsync of a file (journal, objects, catalog, reach, shards, raft's log and
// snapshots, small files) cover its finished writes, its size and its holes on all four, and flush
// the drive's cache. They cover no other file: btrfs and ZFS log files one by one, and may send no
// flush for an unchanged one (btrfs_sync_file, zil_commit). ext4 needs its journal; without one it
// sends no flush after an overwrite (ext4_fsync_nojournal).
//
// syncfs (a flush or checkpoint of many files, each start, and a directory's sync without a free
// descriptor) is always followed by a file's sync. On btrfs and ZFS it is durable by itself. On XFS
// it only forces the log, which flushes nothing if the log is clean (xfs_fs_sync_fs); a file's sync
// always flushes there (xfs_file_fsync). It also reports success on an ext4 that is shut down
// (ext4_sync_fs) and on a suspended pool (zfs_sync), where a written file's sync fails or waits.
//
// fsync of a directory (after each creation, rename and removal that counts) covers its names. It
// covers no data, and need not flush the cache (xfs_dir_fsync).
//
// rename (catalog, shards, named values, raft's files, small files) is atomic on all four. The file
// is synced before, and the directory afterwards. ZFS cannot exchange two names (zpl_rename2), so
// the node's own files fall back to a rename.
//
// setxattr (objects) is not covered by fdatasync on ext4, and ZFS does not log it with xattr=sa
// (zfs_sa_set_xattr). The attribute only describes a file, and may be missing.
//
// linkat of an O_TMPFILE waits for a commit of the pool on ZFS (zfs_link). Only probes use such
// files, and never name them.
//
// Direct writes by AIO (objects, on ext4 and XFS) end in the drive's cache. They are collected, and
// then synced like other writes. sync_file_range and fadvise make nothing durable.
//
// # Space
//
// A write that extends a file makes XFS allocate blocks behind it (xfs_iomap_prealloc_size), which
// stay if the file then grows past them. So objects grow by ftruncate. Other files have no holes.
//
// Punching (objects) makes a range read as zeros on all four. btrfs frees an extent, and ZFS a
// record, only when all of it is unused. Free space therefore always comes from statfs.
//
// fallocate (the store's reserve, the catalog's growth) reserves nothing on ZFS
// (zpl_fallocate_common). A checkpoint that finds no room is tried again later.
//
// An overwrite (journal, reach, raft's log, the node's own files) needs new space on ZFS, and on
// btrfs unless the file is written in place and has no snapshot. The journal and raft's log then
// wait for room.
package vfs
