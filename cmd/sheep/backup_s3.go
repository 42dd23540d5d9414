package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/backup/dirstore"
	"github.com/sheepdog-go/sheepdog/vdi/backup/s3"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

const (
	archiveKeyOption   = "archive-key-file"
	archiveKeyVariable = "SHEEP_ARCHIVE_KEY_FILE"
	// lockDaysMax guards against a typing error, because nobody can shorten an object lock.
	lockDaysMax = 3660
)

// withArchive adds the options of commands that open an archive.
func withArchive(flags ...cli.Flag) []cli.Flag {
	return append(flags, &cli.StringFlag{Name: archiveKeyOption, TakesFile: true,
		Usage: "`PATH` of the key that encrypts the archive (also " + archiveKeyVariable + ")"})
}

func archiveKeyFile(c *cli.Context) string {
	return cmp.Or(c.String(archiveKeyOption), os.Getenv(archiveKeyVariable))
}

func isBucket(target string) bool { return strings.HasPrefix(target, s3.Scheme) }

// inBucketLayout reports whether package bucket opens a target, as it does an encrypted directory.
func inBucketLayout(target string) bool {
	return isBucket(target) || archive.LayoutOf(target) == archive.BucketLayout
}

// readArchive opens a directory or a bucket for reading.
func (s *shell) readArchive(c *cli.Context, target string) (a archive.Archive, err error) {
	defer func() {
		if err == nil && c.Bool(tryDamagedFlag.Name) {
			a.TryDamaged()
		}
	}()
	if !inBucketLayout(target) {
		if strings.Contains(target, "://") {
			if _, err := os.Stat(target); err != nil {
				return nil, usagef("%s: TARGET must be a directory or s3://BUCKET/PATH", c.Command.HelpName)
			}
		}
		return archive.Read(target)
	}
	b, err := s.openBucket(c, target, bucket.Read)
	if errors.Is(err, bucket.ErrNoArchive) {
		err = fmt.Errorf("%s: %w", target, err)
	}
	if err != nil {
		return nil, err
	}
	return bucketArchive(c, target, b), nil
}

// writeArchive calls f while it holds the lock of a directory or a bucket.
func (s *shell) writeArchive(c *cli.Context, target string, encrypt bool, f func(archive.Target) error) error {
	if !encrypt && !inBucketLayout(target) {
		d, err := archive.Write(c.Context, target, s.backupWarning)
		if err != nil {
			return err
		}
		defer d.Close()
		return f(d)
	}
	b, err := s.openBucket(c, target, bucket.Write)
	if err != nil {
		return err
	}
	err = f(bucketArchive(c, target, b))
	return cmp.Or(err, b.Close(c.Context))
}

func bucketArchive(c *cli.Context, target string, b *bucket.Bucket) *archive.Bucket {
	a := archive.NewBucket(b)
	if !isBucket(target) {
		a.Path = target
	}
	if file := archiveKeyFile(c); file != "" {
		file, _ = filepath.Abs(file)
		a.Options = []string{"--" + archiveKeyOption, file}
	}
	return a
}

func (s *shell) openBucket(c *cli.Context, target string, open func(context.Context, bucket.Store, bucket.Options) (*bucket.Bucket, error)) (*bucket.Bucket, error) {
	lock, err := lockPeriod(c.String("lock"))
	if err != nil {
		return nil, usagef("%s: %v", c.Command.HelpName, err)
	}
	store, err := s.storeAt(c, target)
	if err != nil {
		return nil, err
	}
	b, err := open(c.Context, store, bucket.Options{Key: crypt.Source{Path: archiveKeyFile(c)}, Lock: lock, Warn: s.backupWarning})
	switch {
	case errors.Is(err, bucket.ErrNeedsKey):
		err = fmt.Errorf("%w: name it with --%s", err, archiveKeyOption)
	case errors.Is(err, bucket.ErrNotEncrypted):
		err = fmt.Errorf("%w: omit --%s and %s, or use a new PATH", err, archiveKeyOption, archiveKeyVariable)
	}
	return b, err
}

func (s *shell) storeAt(c *cli.Context, target string) (bucket.Store, error) {
	if !isBucket(target) {
		return dirstore.New(target), nil
	}
	config, err := s3.FromEnvironment(s3.Getenv)
	if err != nil {
		return nil, err
	}
	store, err := s3.New(target, config)
	if err != nil {
		return nil, usagef("%s: %v", c.Command.HelpName, err)
	}
	store.Warn = s.backupWarning
	return store, nil
}

// lockPeriod parses 30d or 12h. "" means no lock.
func lockPeriod(text string) (time.Duration, error) {
	if text == "" {
		return 0, nil
	}
	period, err := units.ParseDuration(text)
	if err != nil || period < time.Second || period > lockDaysMax*24*time.Hour {
		return 0, fmt.Errorf("invalid --lock '%s': use a period such as 30d or 12h, of at most %dd", text, lockDaysMax)
	}
	return period, nil
}

// checkBucketOptions refuses a run that would silently lack the protection that was asked for.
func checkBucketOptions(c *cli.Context, target string) error {
	switch _, err := lockPeriod(c.String("lock")); {
	case err != nil:
		return usagef("%s: %v", c.Command.HelpName, err)
	case isBucket(target):
	case c.String("lock") != "":
		return usagef("%s: --lock requires an s3:// target", c.Command.HelpName)
	case archiveKeyFile(c) == "":
	case strings.HasPrefix(target, clusterScheme):
		return usagef("%s: backups in a cluster cannot be encrypted: omit --%s and %s", c.Command.HelpName, archiveKeyOption, archiveKeyVariable)
	case archive.LayoutOf(target) == archive.StreamLayout:
		return usagef("%s: %v: omit --%s and %s, or start a new archive under another path", c.Command.HelpName, bucket.ErrNotEncrypted, archiveKeyOption, archiveKeyVariable)
	}
	return nil
}
