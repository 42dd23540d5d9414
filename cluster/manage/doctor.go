package manage

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"
)

// Severity says how urgent a Finding is.
type Severity string

// The severities, from the least to the most urgent.
const (
	SeverityOK      Severity = "ok"      // only of a check: it has no findings
	SeverityNote    Severity = "note"    // it may be intended
	SeverityWarning Severity = "warning" // it costs speed or safety
	SeverityProblem Severity = "problem" // it pauses guests or can lose data
)

// Severities lists them in that order.
var Severities = []Severity{SeverityOK, SeverityNote, SeverityWarning, SeverityProblem}

// Exceeds reports whether s is more urgent than other.
func (s Severity) Exceeds(other Severity) bool {
	return slices.Index(Severities, s) > slices.Index(Severities, other)
}

// DoctorRequest examines a cluster for mistakes in its setup.
type DoctorRequest struct {
	Skip []string `json:"skip,omitempty" description:"the names of checks to leave out"`
}

// DoctorReport is the result of an examination.
type DoctorReport struct {
	OK     bool          `json:"ok" description:"there are no warnings and no problems"`
	Time   time.Time     `json:"time"`
	Checks []DoctorCheck `json:"checks"`
	Nodes  []Examination `json:"nodes" description:"the measurements behind the checks"`
}

// DoctorCheck is the result of one check.
type DoctorCheck struct {
	Name     string    `json:"name"`
	Severity Severity  `json:"severity" enum:"ok,note,warning,problem" description:"that of its most urgent finding"`
	Summary  string    `json:"summary,omitempty" description:"what was measured, if there are no findings"`
	Findings []Finding `json:"findings,omitempty"`
}

// Finding is one thing that an operator should look at.
type Finding struct {
	Severity Severity `json:"severity" enum:"note,warning,problem"`
	Text     string   `json:"text"`
	Next     string   `json:"next" description:"what to do"`
}

// Examination is what one node measured on its machine and towards other nodes.
type Examination struct {
	Addr  string `json:"addr"`
	Fault string `json:"fault,omitempty" description:"why the node was not examined"`

	ClockOffset float64 `json:"clockOffset" description:"seconds that its clock is ahead of the node that was asked"`
	ClockError  float64 `json:"clockError" description:"the uncertainty of clockOffset, in seconds"`

	Links        []LinkProbe  `json:"links,omitempty"`
	Drives       []DriveProbe `json:"drives,omitempty"`
	OpenFiles    uint64       `json:"openFiles,omitempty" description:"its limit on open files"`
	Certificates []Expiry     `json:"certificates,omitempty"`
	Reconnecting []string     `json:"reconnecting,omitempty" description:"the exports that QEMU uses on its machine with reconnect-delay"`

	Interfaces map[string]string `json:"interfaces,omitempty" description:"the network interface of each of its addresses, if it has peer addresses"`

	OpenBackups []OpenBackups `json:"openBackups,omitempty"`
}

// OpenBackups is a directory of backups that all users of a node's machine can read.
type OpenBackups struct {
	Path string `json:"path"`
	Data bool   `json:"data,omitempty" description:"they can read backups, and not only list the directory"`
	SMB  bool   `json:"smb,omitempty" description:"it is on an SMB share, whose mount options decide the modes"`
}

// LinkProbe describes the network from another node to the examined one.
type LinkProbe struct {
	Peer        string  `json:"peer" description:"the other node's address"`
	Path        string  `json:"path,omitempty" description:"the other node's peer address that was probed; absent: its main address"`
	Fault       string  `json:"fault,omitempty" description:"why the other node did not respond"`
	MTU         int     `json:"mtu,omitempty" description:"of the route to the other node"`
	RoundTrip   float64 `json:"roundTrip,omitempty" description:"seconds, the shortest of several"`
	BytesPerSec uint64  `json:"bytesPerSec,omitempty"`
	Stalls      bool    `json:"stalls,omitempty" description:"small messages arrive, but large ones do not"`
}

// DriveProbe describes a drive and its file system.
type DriveProbe struct {
	Path         string   `json:"path"`
	MountPoint   string   `json:"mountPoint,omitempty"`
	FileSystem   string   `json:"fileSystem,omitempty" description:"its type, such as ext4"`
	Options      []string `json:"options,omitempty" description:"the mount options that matter to a node"`
	Sync         *float64 `json:"sync,omitempty" description:"seconds to write and sync one block, the median of several"`
	Fault        string   `json:"fault,omitempty" description:"why sync is absent"`
	NeedsJournal bool     `json:"needsJournal,omitempty" description:"ext4 without a journal, which can lose flushed writes"`
}

// Doctor has the node examine its cluster. It changes nothing.
func (c *Client) Doctor(ctx context.Context, r DoctorRequest) (report DoctorReport, err error) {
	err = c.Stream(ctx, c.Observer, http.MethodPost, "/v1/doctor", r, &report)
	return report, err
}

// Bundle writes a gzipped tar archive for a bug report to w. It includes CPU profiles of so many
// seconds; 0 leaves them out.
func (c *Client) Bundle(ctx context.Context, w io.Writer, cpuSeconds int) error {
	return c.Download(ctx, w, http.MethodPost, "/v1/bundle?seconds="+strconv.Itoa(cpuSeconds))
}

// Download is Call for a route whose answer is not JSON. It copies the answer to w.
func (c *Client) Download(ctx context.Context, w io.Writer, method, path string) error {
	r, err := c.do(ctx, method, path, nil)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(w, r)
	return err
}
