// Package procfs finds processes in Linux's /proc.
package procfs

import (
	"bytes"
	"iter"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

const (
	// firstFiles is how many files of each process are looked at before any process is searched
	// fully. A client has few open files, and a new socket gets the lowest free number. A node or a
	// database may have a hundred thousand.
	firstFiles = 256
	// firstOwnFiles is the same for the programs of this project, which make most connections.
	firstOwnFiles = 4096
	// newProcesses is how many of the newest processes are looked at before those programs.
	newProcesses = 32
)

// Socket is a TCP socket of this machine.
type Socket struct {
	Inode string
	Addr  netip.Addr // its own
	// Closed, if set, is asked during a long search, which would otherwise look at every file.
	Closed func() bool
}

// Holder returns a process that has the socket with an inode open, or 0 if it sees none. It does
// not search the process skip, which may be 0.
func Holder(inode string, skip int) int { return Socket{Inode: inode}.Holder(skip) }

// Holder is quicker than the function if many nodes of one machine connect to each other.
func (sock Socket) Holder(skip int) int {
	s := &socketSearch{proc: "/proc", link: "socket:[" + sock.Inode + "]", addr: sock.Addr.Unmap(), closed: sock.Closed,
		skip: skip, recent: &recentHolders, seen: seenSoFar}
	return s.holder()
}

// Holds reports whether the socket with an inode is among the first files of a process.
func Holds(pid int, inode string) bool {
	s := &socketSearch{proc: "/proc", link: "socket:[" + inode + "]"}
	fd, _ := s.search(pid, firstFiles)
	return fd != ""
}

// Processes lists the processes that this one can see, the newest first.
func Processes() []int { return (&socketSearch{proc: "/proc"}).newestFirst() }

// socketSearch finds a process that has a socket open. The kernel has no index for that, so it
// looks at the open files of processes, in the order in which they are likely to have the socket.
type socketSearch struct {
	proc   string // where procfs is
	link   string // of the socket, as in proc/PID/fd
	addr   netip.Addr
	closed func() bool // may be nil
	skip   int         // a process that cannot have it
	recent *recent     // may be nil
	seen   *seen       // may be nil
	looked int         // files

	askAt int // see inVain
	gone  bool
}

// holder returns the process, or 0. Of processes that share the socket it is the first ancestor, so
// a child between fork and exec does not pass for its parent.
func (s *socketSearch) holder() int {
	pid, fd := s.amongSeen()
	if fd == "" {
		pid, fd = s.inTurn()
	}
	if fd == "" {
		return 0
	}
	s.recent.add(held{pid, fd})
	if s.seen != nil {
		s.seen.users.set(s.addr, pid)
	}
	return s.ancestor(pid, fd)
}

// amongSeen looks where a search has passed the socket, and then at the node that uses its address.
func (s *socketSearch) amongSeen() (pid int, fd string) {
	if s.seen == nil {
		return 0, ""
	}
	if h := s.seen.sockets.get(s.link); h.pid != 0 && h.pid != s.skip && s.find(h.pid, []string{h.fd}) != "" {
		return h.pid, h.fd
	}
	if pid = s.seen.users.get(s.addr); pid != 0 && pid != s.skip && s.runsOwnProgram(pid) {
		fd, _ = s.search(pid, firstOwnFiles)
	}
	return pid, fd
}

// inTurn searches the machine after the searches that are under way, which may pass the socket.
func (s *socketSearch) inTurn() (pid int, fd string) {
	if s.seen != nil {
		waited, end := s.seen.takeTurn()
		defer end()
		if waited {
			pid, fd = s.amongSeen()
		}
	}
	if fd == "" {
		pid, fd = s.amongRecent()
	}
	if fd == "" {
		pid, fd = s.amongAll()
	}
	return pid, fd
}

// inVain reports whether the socket has been closed. It asks at most once for firstFiles files.
func (s *socketSearch) inVain() bool {
	if s.closed != nil && !s.gone && s.looked >= s.askAt {
		s.gone, s.askAt = s.closed(), s.looked+firstFiles
	}
	return s.gone
}

// amongRecent looks where the last sockets were found. Nodes connect to each other again and again
// when they are overloaded, and a search of the whole machine for each connection keeps them so.
func (s *socketSearch) amongRecent() (pid int, fd string) {
	list := slices.DeleteFunc(s.recent.newestFirst(), func(h held) bool { return h.pid == s.skip })
	for _, h := range list {
		if s.find(h.pid, []string{h.fd}) != "" {
			return h.pid, h.fd
		}
	}
	searched := map[int]bool{}
	for _, h := range list {
		if searched[h.pid] || s.inVain() {
			continue
		}
		searched[h.pid] = true
		if fd := s.find(h.pid, neighbours(h.fd)); fd != "" {
			return h.pid, fd
		}
		if fd, _ := s.search(h.pid, firstFiles); fd != "" {
			return h.pid, fd
		}
	}
	return 0, ""
}

// neighbours lists the descriptors around fd, the nearest first, or none if fd is a first file.
// A client with thousands of connections, such as an NVMe host, has its next socket there.
func neighbours(fd string) (fds []string) {
	last, _ := strconv.Atoi(fd)
	if last < firstFiles {
		return nil
	}
	for distance := 1; distance <= firstFiles; distance++ {
		fds = append(fds, strconv.Itoa(last+distance), strconv.Itoa(last-distance))
	}
	return fds
}

func (s *socketSearch) amongAll() (pid int, fd string) {
	var large []int
	for pid, limit := range s.likeliestFirst() {
		if s.inVain() {
			return 0, ""
		}
		fd, more := s.search(pid, limit)
		if fd != "" {
			return pid, fd
		}
		if more {
			large = append(large, pid)
		}
	}
	if i := slices.Index(large, os.Getpid()); i >= 0 { // a server is seldom its own client
		large = append(slices.Delete(large, i, i+1), os.Getpid())
	}
	for _, pid := range large {
		if fd, _ := s.search(pid, math.MaxInt); fd != "" {
			return pid, fd
		}
	}
	return 0, ""
}

// likeliestFirst yields each process, and how many of its files to look at first.
func (s *socketSearch) likeliestFirst() iter.Seq2[int, int] {
	return func(yield func(pid, files int) bool) {
		var others []int
		for i, pid := range s.newestFirst() {
			files := firstFiles
			if s.runsOwnProgram(pid) {
				files = firstOwnFiles
			} else if i >= newProcesses {
				others = append(others, pid)
				continue
			}
			if !yield(pid, files) {
				return
			}
		}
		for _, pid := range others {
			if !yield(pid, firstFiles) {
				return
			}
		}
	}
}

// runsOwnProgram only orders the search: anybody can give a program that name.
func (s *socketSearch) runsOwnProgram(pid int) bool {
	program, _ := os.Readlink(s.path(pid, "exe"))
	return strings.HasPrefix(filepath.Base(program), "sheep")
}

// newestFirst begins with the id that the kernel has given last, because ids wrap around.
func (s *socketSearch) newestFirst() (pids []int) {
	dir, err := os.Open(s.proc)
	if err != nil {
		return nil
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(-1)
	for _, name := range names {
		if pid, err := strconv.Atoi(name); err == nil && pid != s.skip {
			pids = append(pids, pid)
		}
	}
	slices.Sort(pids)
	load, _ := os.ReadFile(s.proc + "/loadavg") // that id is its last field
	last, _ := strconv.Atoi(strings.TrimSpace(string(load[bytes.LastIndexByte(load, ' ')+1:])))
	wrap, _ := slices.BinarySearch(pids, last+1)
	pids = slices.Concat(pids[wrap:], pids[:wrap])
	slices.Reverse(pids)
	return pids
}

func (s *socketSearch) path(pid int, name string) string {
	return s.proc + "/" + strconv.Itoa(pid) + "/" + name
}

// search looks for the socket among the first files of a process, and lists no more of them than it
// must. A process may have ended or be another user's, so an error counts as the last file.
func (s *socketSearch) search(pid, limit int) (fd string, more bool) {
	dir, err := os.Open(s.path(pid, "fd"))
	if err != nil {
		return "", false
	}
	defer dir.Close()
	for more = true; fd == "" && more && limit > 0; limit -= firstFiles {
		fds, _ := dir.Readdirnames(firstFiles)
		slices.Reverse(fds) // the newest ones tend to come last
		fd, more = s.find(pid, fds), len(fds) == firstFiles
	}
	return fd, more
}

// find returns the one of a process's descriptors that is the socket, or "".
func (s *socketSearch) find(pid int, fds []string) string {
	dir := s.path(pid, "fd/")
	for _, fd := range fds {
		s.looked++
		link, _ := os.Readlink(dir + fd)
		if s.seen != nil && strings.HasPrefix(link, "socket:") {
			s.seen.sockets.set(link, held{pid, fd})
		}
		if link == s.link {
			return fd
		}
	}
	return ""
}

// ancestor follows a descriptor up to the process from which it was inherited.
func (s *socketSearch) ancestor(pid int, fd string) int {
	for {
		// The line is "PID (NAME) STATE PARENT ...", and the name may contain anything.
		stat, _ := os.ReadFile(s.path(pid, "stat"))
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		if len(fields) < 2 {
			return pid
		}
		parent, _ := strconv.Atoi(fields[1])
		if s.find(parent, []string{fd}) == "" { // a child may have moved it to another number
			if fd, _ = s.search(parent, firstFiles); fd == "" {
				return pid
			}
		}
		pid = parent
	}
}
