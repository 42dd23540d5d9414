package admin

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"io/fs"
	"net/http"
	"runtime"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// Profiles are in Go's pprof format. They hold call stacks and counts, but no data or keys. That is
// why package net/http/pprof is not used: it also serves the command line, which may have a token,
// and goroutine dumps with the arguments of calls.

func (s *Server) profileRoutes() []route {
	return []route{{pattern: "GET /v1/profile/{id}", id: "getProfile", need: access.Administrator, audited: true, strict: true,
		serve: s.serveProfile, media: "application/octet-stream",
		summary: "A pprof profile of this node: " + strings.Join(manage.ProfileKinds, ", "),
		query:   []param{{"seconds", "the duration of a CPU profile, 1 to 300 (default 30)"}}}}
}

func (s *Server) serveProfile(w http.ResponseWriter, r *http.Request) {
	var profile bytes.Buffer
	if err := writeProfile(r.Context(), &profile, r.PathValue("id"), r.URL.Query().Get("seconds")); err != nil {
		e, status := encodeError(err)
		writeJSON(w, r, status, e)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Write(profile.Bytes())
}

func writeProfile(ctx context.Context, w io.Writer, kind, seconds string) error {
	switch {
	case !slices.Contains(manage.ProfileKinds, kind):
		return refuse(fs.ErrNotExist, "unknown profile %.40q: use one of %s", kind, strings.Join(manage.ProfileKinds, ", "))
	case kind == "cpu":
		return writeCPUProfile(ctx, w, cmp.Or(seconds, "30"))
	case seconds != "":
		return manage.Malformed("only the cpu profile has a duration")
	case kind != "goroutine":
		runtime.GC() // memory profiles are as old as the last collection
	}
	return pprof.Lookup(kind).WriteTo(w, 0)
}

func writeCPUProfile(ctx context.Context, w io.Writer, seconds string) error {
	n, err := strconv.Atoi(seconds)
	if most := int(manage.ProfileTimeMax.Seconds()); err != nil || n < 1 || n > most {
		return manage.Malformed("invalid duration %.20q: use 1 to %d seconds", seconds, most)
	}
	if pprof.StartCPUProfile(w) != nil {
		return refuse(syscall.EBUSY, "another CPU profile of this node is running: try again when it has finished")
	}
	defer pprof.StopCPUProfile()
	return wait.Sleep(ctx, time.Duration(n)*time.Second)
}
