package main

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/sheepdog-go/sheepdog/cluster/rewind"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

// qemuPrefix begins the names that qemu-nbd took for the original Sheepdog's disks.
const qemuPrefix = "sheepdog:"

// withNode matches HOST:PORT:NAME[:SNAP].
var withNode = regexp.MustCompile(`^(?:\[([^]]+)]|([^:]*)):([^:]*):(.*)$`)

// fromQEMU translates one of QEMU's names into NAME[:SNAP], and the node that it names, if any:
//
//	sheepdog:[HOST:PORT:]NAME[:SNAP]
//	sheepdog[+tcp]://[HOST[:PORT]]/NAME[#SNAP]
//
// It returns any other text as it is.
func fromQEMU(text string) (target, node string, err error) {
	if strings.HasPrefix(text, "sheepdog+unix:/") {
		return "", "", fmt.Errorf("'%s' names a socket, but sheep-nbd reaches nodes by TCP: use sheepdog:NAME", text)
	}
	if sheepdog.IsURL(text) {
		u, err := sheepdog.ParseURL(strings.Replace(text, ":///", "://localhost/", 1))
		if strings.Contains(text, ":///") {
			u.Address = ""
		}
		return strings.TrimSuffix(u.Name+":"+u.Snapshot, ":"), u.Address, err
	}
	rest, ok := strings.CutPrefix(text, qemuPrefix)
	m := withNode.FindStringSubmatch(rest)
	if !ok || m == nil {
		return rest, "", nil
	}
	if port, err := strconv.ParseUint(m[3], 10, 16); err != nil || port == 0 {
		return "", "", fmt.Errorf("'%s' has an invalid port: use sheepdog:HOST:PORT:NAME[:SNAP], or sheepdog:NAME[:SNAP]", text)
	}
	return m[4], net.JoinHostPort(cmp.Or(m[1], m[2], "localhost"), m[3]), nil
}

// parseTarget reads the argument, and returns the node that it names, if any.
func parseTarget(o *options, text string, offline bool) (node string, err error) {
	if o.target = text; !offline {
		if o.target, node, err = fromQEMU(text); err != nil {
			return "", usageError{err}
		}
	}
	if name, snap := vdi.SplitName(o.target); name == "" || strings.Contains(o.target, ":") && snap == "" {
		return "", usageError{fmt.Errorf("'%s' is not of the form NAME or NAME:SNAP", text)}
	}
	o.ambiguous = text == qemuPrefix+o.target
	return node, nil
}

// suggestColon adds a hint to the error about a missing target that looks like NAME@TAG. That form
// is not accepted: a service that restarts must not find another VDI's snapshot under its name.
func suggestColon(err error, target string) error {
	i := strings.LastIndex(target, "@")
	if i < 1 || i == len(target)-1 || strings.Contains(target, ":") {
		return err
	}
	return fmt.Errorf("%w; for a snapshot, write %s", err, state.Quote(target[:i]+":"+target[i+1:]))
}

// suggestImport adds a hint to the error about a missing target that is an image, as qemu-nbd
// takes it.
func suggestImport(err error, target string) error {
	if st, missing := os.Stat(target); missing != nil || st.IsDir() {
		return err
	}
	file := filepath.Base(target)
	words := strings.FieldsFunc(strings.TrimSuffix(file, filepath.Ext(file)), func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	name := state.Quote(cmp.Or(strings.Join(words, "-"), "disk"))
	return fmt.Errorf("%w; sheep-nbd serves VDIs, not files: run `sheep vdi import %s %s`, and then serve %[3]s", err, state.Quote(target), name)
}

// followed are the names of the VDIs that the target may mean.
func (o *options) followed() []string {
	name, _ := vdi.SplitName(o.target)
	if o.ambiguous {
		return []string{name, strings.TrimSuffix(qemuPrefix, ":")}
	}
	return []string{name}
}

// resolveTarget keeps the first meaning of sheepdog:NAME where it has one: a snapshot of the VDI
// called sheepdog.
func (o *options) resolveTarget(exists func(name, snap string) bool) {
	if o.ambiguous && exists(vdi.SplitName(qemuPrefix+o.target)) {
		o.target, o.freezeHook = qemuPrefix+o.target, ""
	}
}

// parseTime reads --at. A snapshot is always served read-only.
func parseTime(o *options, text string) error {
	at, err := units.ParseTime(text, time.Now())
	if err != nil {
		return usageError{err}
	}
	if _, snap := vdi.SplitName(o.target); snap != "" {
		return usageError{errors.New("name either a snapshot or a time with --at")}
	}
	o.at, o.readOnly, o.ambiguous = &at, true, false
	return nil
}

// resolveTime makes the snapshot that --at chooses the target. Clients use the VDI's name for it.
func (o *options) resolveTime(m *state.Map, log *slog.Logger) error {
	if o.at == nil {
		return nil
	}
	s, err := rewind.At(m, o.target, *o.at)
	if err != nil {
		return err
	}
	if rewind.IsAltered(s) {
		return fmt.Errorf("%s was taken at %s, but %s: choose an earlier time, or name that snapshot in place of --at to accept that",
			s.Address(), units.Second(s.Frozen), rewind.Altered)
	}
	log.Warn("serving an earlier state", "snapshot", s.Address(), "taken", units.Second(s.Frozen), "next", "`sheep vdi history` lists the others")
	o.export, o.target = cmp.Or(o.export, o.target), s.Address()
	return nil
}
