package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

// `dog cluster snapshot` keeps the snapshots of all VDIs in a directory. Each is a file of `vdi
// backup`, named by the hash of its head, so that saves share files. The catalog is written last.
const (
	catalogFile    = "cluster-snapshots.json"
	catalogVersion = 1
)

type saveCatalog struct {
	Version int           `json:"version"`
	Saves   []clusterSave `json:"saves"`
}

// clusterSave is the result of one `dog cluster snapshot save`.
type clusterSave struct {
	Tag       string          `json:"tag"`
	Time      time.Time       `json:"time"`
	Copies    int             `json:"copies"` // the cluster's default, as is Code
	Code      string          `json:"code,omitempty"`
	Snapshots []savedSnapshot `json:"snapshots"` // each after its base
}

type savedSnapshot struct {
	Name string `json:"name"`
	Tag  string `json:"tag"`
	Vid  uint32 `json:"vid"`
	File string `json:"file"`
}

func (s *shell) clusterSnapshotCommand() *command {
	flags := withAsk(hiddenFlags("multithread,m")...)
	tag, dir, vdis := argument{Name: "TAG"}, argument{Name: "DIR", Complete: cmdline.Dirs}, argument{Name: "VDI", Optional: true, Repeated: true}
	return &command{Command: cli.Command{Name: "snapshot", Usage: "keep the snapshots of all VDIs in a directory"}, Below: []*command{
		{Command: cli.Command{Name: "save", Usage: "save the existing snapshots", Flags: flags, Action: s.saveCluster}, Args: []argument{tag, dir, vdis}},
		{Command: cli.Command{Name: "list", Usage: "list the saves", Flags: flags, Action: s.listSaves}, Args: []argument{dir}},
		{Command: cli.Command{Name: "show", Usage: "list the snapshots of a save", Flags: flags, Action: s.showSave}, Args: []argument{tag, dir}},
		{Command: cli.Command{Name: "load", Usage: "create the VDIs of a save", Flags: flags, Action: s.loadCluster}, Args: []argument{tag, dir, vdis}},
	}}
}

func readCatalog(dir string) ([]clusterSave, error) {
	var catalog saveCatalog
	data, err := os.ReadFile(filepath.Join(dir, catalogFile))
	if err == nil {
		err = json.Unmarshal(data, &catalog)
	}
	if err == nil && catalog.Version != catalogVersion {
		err = fmt.Errorf("%s has the unknown version %d", catalogFile, catalog.Version)
	}
	if err != nil {
		return nil, fmt.Errorf("Failed to read the cluster snapshots in %s: %w", dir, err)
	}
	return catalog.Saves, nil
}

// findSave takes a tag, or else a position in the list.
func findSave(dir, tag string) (clusterSave, error) {
	saves, err := readCatalog(dir)
	if i := slices.IndexFunc(saves, func(x clusterSave) bool { return x.Tag == tag }); i >= 0 {
		return saves[i], nil
	}
	for i, save := range saves {
		if fmt.Sprint(i+1) == tag {
			return save, nil
		}
	}
	return clusterSave{}, cmp.Or(err, systemf("%s has no cluster snapshot %s", dir, tag))
}

func (s *shell) listSaves(c *cli.Context) error {
	saves, err := readCatalog(c.Args().First())
	if err != nil {
		return err
	}
	s.printf("Index\t\tTag\t\tSnapshot Time\n")
	for i, save := range saves {
		s.printf("%d\t\t%s\t\t%s\n", i+1, save.Tag, save.Time.Local().Format(time.ANSIC))
	}
	return nil
}

func (s *shell) showSave(c *cli.Context) error {
	save, err := findSave(c.Args().Get(1), c.Args().First())
	for i, snap := range save.Snapshots {
		s.printf("%d. VDI id: %x, name: %s, tag: %s\n", i+1, snap.Vid, snap.Name, snap.Tag)
	}
	return err
}

func (s *shell) saveCluster(c *cli.Context) error {
	tag, dir, names := c.Args().First(), c.Args().Get(1), c.Args().Slice()[2:]
	st, err := request(s, c, "", (*manage.Client).Status)
	if err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return systemf("%w", err)
	}
	lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return systemf("%w", err)
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return fmt.Errorf("another cluster snapshot is being saved in %s: %w", dir, err)
	}
	saves, err := readCatalog(dir)
	if errors.Is(err, fs.ErrNotExist) {
		err = durable.SyncDir(dir + "/..")
	}
	if err != nil {
		return err
	}
	if slices.ContainsFunc(saves, func(x clusterSave) bool { return x.Tag == tag }) {
		return systemf("%s has a cluster snapshot %s already", dir, tag)
	}
	return s.withClient(c, func(ctx context.Context, cl *client.Client, _ proposer) error {
		snapshots, err := s.saveSnapshots(ctx, cl, dir, names)
		if err != nil {
			return systemf("Failed to save the cluster snapshot %s: %w", tag, err)
		}
		saves = append(saves, clusterSave{tag, time.Now(), st.DefaultCopies(), st.DefaultEncoding().Code, snapshots})
		data, err := json.MarshalIndent(saveCatalog{catalogVersion, saves}, "", " ")
		if err != nil {
			return err
		}
		return durable.WriteFile(filepath.Join(dir, catalogFile), data, 0o600)
	})
}

// saveSnapshots saves those of the named VDIs, or of all.
func (s *shell) saveSnapshots(ctx context.Context, cl *client.Client, dir string, names []string) (list []savedSnapshot, err error) {
	m, saved := cl.Map(), map[uint32]string{} // names by vid
	for _, v := range manage.Living(m) {
		switch {
		case len(names) > 0 && !slices.Contains(names, v.Name), m.Transient(v):
		case state.CheckName(v.Name) != nil:
			fmt.Fprintf(s.err, "Warning: %s is not saved, because no VDI can be created with that name\n", v.Name)
		case v.SnapID > 0:
			base := m.VDI(v.Parent)
			for base != nil && (saved[base.Vid] != v.Name || base.Altered != 0) {
				base = m.VDI(base.Parent)
			}
			file, err := s.saveOnce(ctx, cl, dir, v, base)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", v.Address(), err)
			}
			list, saved[v.Vid] = append(list, savedSnapshot{v.Name, v.Tag, v.Vid, file}), v.Name
		case len(list) == 0 || list[len(list)-1].Name != v.Name:
			fmt.Fprintf(s.err, "Warning: %s is not saved, because it has no snapshot\n", v.Name)
		}
	}
	return selectSaved(list, names)
}

// selectSaved returns the snapshots of the named VDIs, or of all. Each name must have one.
func selectSaved(list []savedSnapshot, names []string) ([]savedSnapshot, error) {
	for _, name := range names {
		if !slices.ContainsFunc(list, func(x savedSnapshot) bool { return x.Name == name }) {
			return nil, fmt.Errorf("there is no snapshot of %s", name)
		}
	}
	if len(list) == 0 {
		return nil, errors.New("no VDI has a snapshot")
	}
	return slices.DeleteFunc(list, func(x savedSnapshot) bool { return len(names) > 0 && !slices.Contains(names, x.Name) }), nil
}

// saveOnce writes the file of a snapshot, unless an earlier save has. base may be nil.
func (s *shell) saveOnce(ctx context.Context, cl *client.Client, dir string, v, base *state.VDI) (file string, err error) {
	src, err := backup.OpenSince(ctx, cl, v, base)
	if err != nil {
		return "", err
	}
	defer closeSource(ctx, src)
	head, err := json.Marshal(src.Head)
	if err != nil {
		return "", err
	}
	file = fmt.Sprintf("%x.backup", sha256.Sum256(head))
	if err = dropIfDamaged(ctx, filepath.Join(dir, file)); errors.Is(err, fs.ErrNotExist) {
		err = s.saveFile(ctx, src, filepath.Join(dir, file))
	}
	return file, err
}

// dropIfDamaged verifies a file that saves share. It returns fs.ErrNotExist if the file has to be
// written, which also repairs the earlier saves.
func dropIfDamaged(ctx context.Context, file string) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) // so that it is read from the drive
	_, err = backup.Check(flow.Reader(ctx, f))
	if errors.Is(err, backup.ErrDamaged) || errors.Is(err, backup.ErrCut) || errors.Is(err, backup.ErrNoBackup) {
		return cmp.Or(os.Remove(file), fs.ErrNotExist)
	}
	return err
}

// loadCluster only adds VDIs, whereas the original erased the cluster first.
func (s *shell) loadCluster(c *cli.Context) error {
	dir, failure := c.Args().Get(1), "Failed to load the cluster snapshot "+c.Args().First()
	save, err := findSave(dir, c.Args().First())
	if err != nil {
		return err
	}
	list, err := selectSaved(save.Snapshots, c.Args().Slice()[2:])
	if err == nil {
		err = s.askFor(c, formatTimeout, save.formatIfNew)
	}
	if err == nil {
		err = s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) error {
			omitted := &omissions{s: s}
			to := &backup.Target{Client: cl, Propose: propose, Warn: s.backupWarning, Omitted: omitted.add}
			return cmp.Or(s.loadSnapshots(ctx, to, dir, list), omitted.err())
		})
	}
	if err != nil {
		return systemf("%s: %w", failure, err)
	}
	s.inform(c, "using backend plain store\n")
	return nil
}

func (save clusterSave) formatIfNew(ctx context.Context, m *manage.Client) error {
	switch st, err := m.ShortStatus(ctx); {
	case err != nil || st.Is != manage.Unformatted:
		return err
	case len(st.Join) > 0 || requiresTLS(st.Security): // these need a question, or a token
		return state.ErrUnformatted
	case save.Code != "":
		return m.Format(ctx, manage.FormatRequest{Code: save.Code})
	}
	return m.Format(ctx, manage.FormatRequest{Copies: save.Copies})
}

func (s *shell) loadSnapshots(ctx context.Context, to *backup.Target, dir string, list []savedSnapshot) error {
	var taken []string
	for _, snap := range list {
		if to.Client.Map().Working(snap.Name) != nil {
			taken = append(taken, snap.Name)
		}
	}
	if len(taken) > 0 {
		return fmt.Errorf("it replaces no VDI, and these exist: %s; rename them, or name the others after the directory", strings.Join(slices.Compact(taken), ", "))
	}
	bars := bars{s: s}
	defer bars.end()
	to.Report = bars.report
	for _, snap := range list {
		f, err := os.OpenInRoot(dir, snap.File)
		if err == nil {
			_, err = to.Update(ctx, snap.Name, bufio.NewReaderSize(f, chunkBytes))
			f.Close()
		}
		if err != nil {
			return fmt.Errorf("%s is incomplete, and the VDIs after it are missing: %s: %w", snap.Name, snap.File, err)
		}
	}
	return nil
}
