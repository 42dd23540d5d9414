package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
)

const nonblockingSocket = "package net opens sockets with O_NONBLOCK, and the buffers are on the heap"

// rawSyscalls lists every raw system call, by package and number, with the reason why it cannot
// wait for a drive or a peer. Go's scheduler does not know of a raw call. If one sleeps, the next
// garbage collection waits for it, and the whole process stops. A flag such as RWF_NOWAIT is no
// such reason: see objstore/vfs/nowait.go.
var rawSyscalls = map[string]struct {
	calls  int
	reason string
}{
	"cluster/lease SYS_CLOCK_GETTIME": {1, "it reads a clock"},
	"cluster/wire SYS_IOCTL":          {1, "TIOCINQ reads the length of a socket's queue"},
	"cluster/wire SYS_READ":           {1, nonblockingSocket},
	"cluster/wire SYS_WRITE":          {1, nonblockingSocket},
	"cluster/wire SYS_WRITEV":         {1, nonblockingSocket},
	"nbd SYS_PPOLL":                   {1, "it polls a socket with a timeout of zero"},
	"nbd SYS_READ":                    {1, nonblockingSocket},
	"nbd SYS_READV":                   {1, nonblockingSocket},
	"nbd SYS_WRITEV":                  {1, nonblockingSocket},
	"internal/nvme SYS_READ":          {1, nonblockingSocket},
	"internal/nvme SYS_WRITEV":        {1, nonblockingSocket},
	"internal/vhost SYS_WRITE":        {1, "it writes to an eventfd or a socket, after setting O_NONBLOCK"},
	"objstore/vfs SYS_CACHESTAT":      {1, "it walks the page cache's index, and locks no page or inode"},
	"objstore/vfs SYS_IO_GETEVENTS":   {1, "it copies finished events from memory, with a minimum and a timeout of zero"},
}

func TestEveryRawSyscallHasAReason(t *testing.T) {
	found := map[string]int{}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, number := range rawSyscallsIn(file) {
			found[filepath.Dir(path)+" "+number]++
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for call, n := range found {
		if n > rawSyscalls[call].calls {
			t.Errorf("%s is a new raw system call: use Syscall, or list the reason why it cannot sleep", call)
		}
	}
	for call, listed := range rawSyscalls {
		if found[call] < listed.calls {
			t.Errorf("%s is made %d times, and listed %d times (%s)", call, found[call], listed.calls, listed.reason)
		}
	}
}

// rawSyscallsIn returns the name of the first argument for each use of RawSyscall and its variants.
// A use that is no call with a constant gives "?".
func rawSyscallsIn(file *ast.File) (numbers []string) {
	raw := func(n ast.Node) bool {
		s, ok := n.(*ast.SelectorExpr)
		return ok && strings.HasPrefix(s.Sel.Name, "RawSyscall")
	}
	ast.Inspect(file, func(n ast.Node) bool {
		if call, ok := n.(*ast.CallExpr); ok && raw(call.Fun) {
			if number, ok := call.Args[0].(*ast.SelectorExpr); ok {
				numbers = append(numbers, number.Sel.Name)
				return false
			}
		}
		if raw(n) {
			numbers = append(numbers, "?")
		}
		return true
	})
	return numbers
}
