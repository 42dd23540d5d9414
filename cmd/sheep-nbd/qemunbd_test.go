package main

import (
	"io"
	"os/exec"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

// qemuLines has every option of qemu-nbd up to QEMU's development branch of October 2026. A bar
// separates lines with the same result. Unless they are refused, they mean the same as ours.
var qemuLines = []struct{ lines, ours, refusal string }{
	{lines: "-h|--help|-V|--version"},
	{lines: "-p 1234|-p1234|--port=1234", ours: "--port 1234"},
	{lines: "-b ::1|--bind=::1", ours: "--bind ::1"},
	{lines: "-b 0.0.0.0", refusal: "--insecure"},
	{lines: "-k /s|--socket=/s", ours: "--socket /s"},
	{lines: "-e 4|--shared=4", ours: "--shared 4"},
	{lines: "-t|--persistent|-tf raw|-ntfraw", ours: "-t"},
	{lines: "-v|--verbose", ours: "--log-level debug"},
	{lines: "-x a|--export-name=a", ours: "-x a"},
	{lines: "-D -f|--description=-f", ours: "--description=-f"},
	{lines: "-r|--read-only", ours: "-r"},
	{lines: "--fork --pid-file=/p", ours: "--pid-file /p --fork"},
	{lines: "--handshake-limit=5", ours: "--handshake-limit 5"},
	{lines: "--handshake-limit=0", refusal: "use 1 to 3600"},
	{lines: "-c /dev/nbd0 -f raw|--connect=/dev/nbd0", ours: "-c /dev/nbd0"},
	{lines: "-d /dev/nbd0|--disconnect /dev/nbd0", refusal: "-d takes no VDI"},

	{lines: "-f raw|-fraw|--format=raw|--format raw|-o 0|--offset=0|-e 0"},
	{lines: "-n|--nocache|--cache=none|--cache=off|--cache writeback|--cache=unsafe"},
	{lines: "--aio=threads|--aio=native|--aio=io_uring"},
	{lines: "--discard=unmap|--discard=on|--detect-zeroes=off"},
	{lines: "-B monday -B a,b|--bitmap=monday --bitmap a,b", ours: "-Bmonday -Ba,b"},
	{lines: "--all-bitmaps"},

	{lines: "-f qcow2|--format=luks|--format=", refusal: "qemu-nbd's --format=.*sheep vdi import"},
	{lines: "-f", refusal: "-f requires -d"},
	{lines: "--image-opts", refusal: "qemu-nbd.*name the VDI"},
	{lines: "-o 512|--offset=1M|-P 1|--partition=1", refusal: "qemu-nbd.*-c DEVICE"},
	{lines: "-l monday|-k /s -l snapshot.name=monday|--load-snapshot=monday", refusal: "qemu-nbd.*NAME:SNAP"},
	{lines: "-s|-ts|--snapshot", refusal: "qemu-nbd.*sheep vdi clone"},
	{lines: "--aio=fast", refusal: "qemu-nbd.*io_uring"},
	{lines: "--cache=writethrough|--cache=directsync|--cache=x", refusal: "qemu-nbd.*client cache=writethrough"},
	{lines: "--discard=ignore|--discard=off", refusal: "qemu-nbd.*client discard=ignore"},
	{lines: "--detect-zeroes=on|--detect-zeroes=unmap", refusal: "qemu-nbd.*client .*detect-zeroes"},
	{lines: "-A|--allocation-depth", refusal: "qemu-nbd.*dirty-bitmap"},
	{lines: "--object secret,id=a,data=b", refusal: "qemu-nbd's --object is .*--key-file"},
	{lines: "--tls-creds=a", refusal: "qemu-nbd.*--tls-dir"},
	{lines: "--tls-authz=a", refusal: "qemu-nbd.*--tls-access"},
	{lines: "-L|--list -k /s|--list -p 1234|--tls-hostname=a", refusal: "qemu-nbd.*nbdinfo --list"},
	{lines: "-T nbd_*|--trace enable=nbd_*", refusal: "qemu-nbd.* -v "},
	{lines: "--selinux-label=a", refusal: "qemu-nbd.*systemd"},
}

func TestOptionsOfQEMUNBD(t *testing.T) {
	for _, row := range qemuLines {
		want, err := parseLine(t, row.ours+" vm")
		if err != nil {
			t.Fatal(err)
		}
		for flags := range strings.SplitSeq(row.lines, "|") {
			for _, line := range []string{flags + " vm", "vm " + flags} {
				if row.refusal == "" {
					got, err := parseLine(t, line)
					if help := flags == "-h" || flags == "--help"; err != nil || !help && !reflect.DeepEqual(got, want) {
						t.Errorf("%s: %+v, %v; want %+v", line, got, err, want)
					}
					continue
				}
				var said strings.Builder
				// With no node in -a, a line that is wrongly accepted serves nothing.
				code := run(t.Context(), strings.Fields("sheep-nbd -a , "+line), io.Discard, &said)
				if code != exitUsage || !regexp.MustCompile(row.refusal).MatchString(said.String()) {
					t.Errorf("%s: exit code %d: %s", line, code, &said)
				}
			}
		}
	}
}

func TestInstalledQEMUNBDHasNoOtherOption(t *testing.T) {
	help, err := exec.Command("qemu-nbd", "--help").Output()
	if err != nil {
		t.Skip("needs qemu-nbd:", err)
	}
	option, tested := regexp.MustCompile(`\B--?[a-zA-Z][-a-z]*`), map[string]bool{}
	for _, row := range qemuLines {
		for _, name := range option.FindAllString(row.lines, -1) {
			tested[name] = true
		}
	}
	for _, name := range option.FindAllString(string(help), -1) {
		if !tested[name] {
			t.Errorf("qemuLines lacks %s", name)
		}
	}
}

func TestForceAndListKeepTheirLetters(t *testing.T) {
	for line, flag := range map[string]string{"-f -d /dev/nbd0": "force", "-d /dev/nbd0 -f": "force", "-fd /dev/nbd0": "force",
		"-l": "list", "--list --json": "list", "-l vm": "list"} {
		app, set := newApp(io.Discard, io.Discard), false
		app.Action = func(c *cli.Context) error {
			set = c.Bool(flag)
			return checkQEMUOptions(c)
		}
		if err := app.Run(prepareLine(app, strings.Fields("sheep-nbd "+line))); err != nil || !set {
			t.Errorf("%s: --%s is %v: %v", line, flag, set, err)
		}
	}
}
