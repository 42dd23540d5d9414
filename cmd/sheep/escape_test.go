package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// forgery tries to erase a line of the terminal, and to add one of its own.
const forgery = "x\x1b[1A\u009b2K\r\nForged"

// TestUsersTextStaysText fills what clients and tenants choose with control characters. Then it
// runs every command that asks a node, in every style and under both names.
func TestUsersTextStaysText(t *testing.T) {
	tier.Long(t)
	w := startWays(t)
	none, reversed := state.Member{Node: state.NoNode}, "a\u202eb"
	for _, cmd := range []state.Command{
		{CloseVDI: &state.CloseVDI{Name: "vm", Tag: reversed}},
		{SetVDI: &state.SetVDI{Name: "vm", Attributes: []state.Attribute{{Key: []byte(forgery), Value: []byte(forgery)}}}},
		{OpenSess: &state.OpenSess{Name: "vm", Client: forgery, Holder: none, Owner: forgery, Guest: forgery}},
		{OpenRead: &state.OpenRead{Name: "vm", Snap: "one", Client: "r" + forgery, Holder: none, Owner: forgery}},
		{HandoverVDI: &state.HandoverVDI{Name: "vm", For: time.Hour}},
		{OpenRead: &state.OpenRead{Name: "vm", Client: "h" + forgery, Holder: none, Owner: forgery, Heir: true}},
		{DeleteVDI: &state.DeleteVDI{Name: "vm", Snap: "one", Purge: true}},
	} {
		if r, err := w.node.Propose(t.Context(), &cmd); cmp.Or(err, r.Err()) != nil {
			t.Fatal(err, r.Err())
		}
	}
	t.Chdir(t.TempDir())
	escaped := map[string]bool{}
	try := func(words ...string) string {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		var out strings.Builder
		run(ctx, append(words, "-a", w.addr), strings.NewReader(""), &out, &out)
		if text := out.String(); strings.ContainsAny(text, "\x1b\u009b\r\u202e") || strings.Contains(text, "\nForged") {
			t.Errorf("%q prints %q", words, text)
		}
		return out.String()
	}
	// The cluster may refuse these.
	try("sheep", "vdi", "create", forgery, "1M")
	try("sheep", "vdi", "create", reversed, "1M")
	try("sheep", "vdi", "snapshot", "kept", "-s", forgery)
	w.node.Propose(t.Context(), &state.Command{HandoverVDI: &state.HandoverVDI{Name: "open", To: []string{forgery}, For: time.Hour}})
	for _, setting := range state.DiskSettings {
		try("sheep", "vdi", "set", "vm", setting.Key+"="+forgery)
	}

	// These need real nodes or another cluster, or would undo the setup.
	skipped := regexp.MustCompile(`^(backup|mirror (run|verify|repair)|cluster (doctor|import|shutdown|rescue)|vdi (read|write|import|export|restore|recover|handover|snapshot))\b`)
	for path, c := range cmdline.Commands((&shell{out: bufio.NewWriter(io.Discard)}).app("sheep")) {
		if skipped.MatchString(path) || !slices.ContainsFunc(c.Flags, func(f cli.Flag) bool { return f.Names()[0] == "address" }) {
			continue
		}
		line := path
		for name := range strings.FieldsSeq(c.ArgsUsage) {
			if name == "SIZE" {
				line += " 4K"
			} else if name[0] != '[' {
				line += " vm"
			}
		}
		for _, form := range []string{"sheep %s", "sheep %s --raw", "sheep %s --json", "sheep %s --all", "dog %s", "dog %s -r"} {
			// dog unlocks without asking, and top takes a second each time.
			if form[0] == 'd' && path == "vdi lock unlock" || path == "vdi top" && form != "sheep %s" {
				continue
			}
			if strings.Contains(try(strings.Fields(fmt.Sprintf(form, line))...), `x\x1b[1A`) {
				escaped[path] = true
			}
		}
	}
	for _, path := range []string{"vdi info", "vdi list", "vdi lock list", "vdi resize", "cluster info"} {
		if !escaped[path] {
			t.Errorf("%s does not show the text", path)
		}
	}
	var d vdiDetails
	if err := json.Unmarshal([]byte(try("sheep", "vdi", "info", "vm", "--json")), &d); err != nil || d.Attributes[forgery] != forgery {
		t.Errorf("--json has the attributes %q: %v", d.Attributes, err)
	}
}

// TestNoCommandPrintsPastTheEscaping covers the commands that the test above cannot run.
func TestNoCommandPrintsPastTheEscaping(t *testing.T) {
	direct := regexp.MustCompile(`^fmt\.(Print|Fprint\w*\((os\.Std|(\w+\.)?s\.(out|stdout|waits\.Unwrap)))`)
	variable := func(x ast.Expr) bool { _, constant := x.(*ast.BasicLit); return !constant }
	files, _ := filepath.Glob("*.go")
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			if call, ok := n.(*ast.CallExpr); ok && len(call.Args) > 0 && direct.MatchString(types.ExprString(call)) &&
				slices.ContainsFunc(call.Args[min(1, len(call.Args)-1):], variable) {
				t.Errorf("%s: use shell.printf or plain.Fprintf for %s", name, types.ExprString(call))
			}
		}
	}
}

func TestAnErrorKeepsTheSpacesOfAName(t *testing.T) {
	if got := errorLine(fmt.Errorf("failed: \n\tremove '%s'", "a  b")); got != "failed: remove 'a  b'" {
		t.Error(got)
	}
}
