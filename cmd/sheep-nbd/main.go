package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/door"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/interrupt"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/waiting"
	"github.com/sheepdog-go/sheepdog/internal/logsink"
	"github.com/sheepdog-go/sheepdog/internal/plain"
	"github.com/sheepdog-go/sheepdog/internal/version"
	"github.com/sheepdog-go/sheepdog/nbd"
)

const (
	defaultNBDPort = 10809

	stringMax = 4096 // bytes of a string in NBD
)

// Exit codes, as `sheep` has them.
const (
	exitFailed  = 1
	exitSystem  = 2
	exitMissing = 5
	exitUsage   = 64
)

// options is what the command line asks for.
type options struct {
	nodes    []string       // host:port of nodes to learn the map from
	socket   nbd.UnixSocket // no path: TCP
	bind     string         // host:port
	vhost    bool           // the socket speaks vhost-user
	direct   bool
	unasked  bool   // no person has asked for direct, so it is no surprise if that has no effect
	plain    string // with direct: a second socket, for clients that do not reconnect; "": none
	stay     bool
	readOnly bool
	export   string        // name it is exported by; "": its own
	describe string        // what clients are told it is; "": what the cluster knows
	shaking  time.Duration // a client's handshake
	clients  int           // most at a time; 0: any number
	bitmaps  []string      // of -B
	pidFile  string
	target   string // NAME[:SNAP]
	connect  time.Duration
	level    string
	device   deviceOptions
	key      keyOptions
	offline  offlineOptions
	reads    readOptions
	token    *access.Token    // nil: none
	security *certs.Security  // by TCP
	users    door.Users       // of --allow-user
	waits    *waiting.Monitor // until clients can connect

	freezeHook string     // "": none
	ambiguous  bool       // see resolveTarget
	at         *time.Time // see resolveTime
	needsDir   bool       // the working directory is still used after the start
	keyUnread  bool       // clients can connect before the cluster is found, and the key is read then

	spare *trust.Credentials // root's, for the time in which this machine's node is down; nil: none
	own   *trust.OwnNode     // nil: the machine has no node

	claims []claim.Record // of guests from before a restart
}

func main() {
	nodes.DropComments()
	limitMemory()
	hideForkPipe()
	ctx, stop := interrupt.Context()
	errs := logsink.New(os.Stderr)
	code := run(ctx, os.Args, os.Stdout, errs)
	errs.Flush()
	stop()
	os.Exit(code)
}

func run(ctx context.Context, line []string, out, errs io.Writer) int {
	app := newApp(out, errs)
	if cmdline.Complete(ctx, out, app, line) {
		return 0
	}
	guide.AddToHelp(app)
	err := app.RunContext(ctx, prepareLine(app, line))
	if err != nil {
		fmt.Fprintln(errs, "sheep-nbd: "+plain.Text(strings.Join(strings.Fields(err.Error()), " ")))
	}
	return exitCode(err)
}

// usageError is a command line that makes no sense.
type usageError struct{ error }

// connectError is a cluster that cannot be reached.
type connectError struct{ error }

func (e connectError) Unwrap() error { return e.error }

func exitCode(err error) int {
	var usage usageError
	var connect connectError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &usage):
		return exitUsage
	case errors.As(err, &connect):
		return exitSystem
	case errors.Is(err, fs.ErrNotExist):
		return exitMissing
	}
	return exitFailed
}

func newApp(out, errs io.Writer) *cli.App {
	root := &cmdline.Command{Command: cli.Command{
		Name: "sheep-nbd", Usage: "serve one VDI of a Sheepdog cluster over NBD or vhost-user", ArgsUsage: "NAME[:SNAP]",
		OnUsageError: func(c *cli.Context, err error, _ bool) error {
			return usageError{fmt.Errorf("%w%s", err, cmp.Or(cmdline.SuggestFlag(c.Command, err), "; see sheep-nbd --help"))}
		},
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "address", Aliases: []string{"a"}, EnvVars: []string{"SHEEP_ADDRESS"}, DefaultText: "this machine's node and those that it joins",
				Usage: "nodes to contact first, as `HOST[:PORT],...`; one reachable node is enough"},
			&cli.StringFlag{Name: "token-file", TakesFile: true, DefaultText: "$SHEEP_TOKEN, or $SHEEP_TOKEN_FILE", Usage: "`FILE` with a user's token for a secure cluster"},
			&cli.StringFlag{Name: "socket", TakesFile: true, Aliases: []string{"k"}, Usage: "listen on the unix socket `PATH`; sockets passed by systemd replace this, -b and -p"},
			&cli.StringFlag{Name: "vhost-user", TakesFile: true, Usage: "serve a vhost-user-blk device on the unix socket `PATH` instead of NBD; implies -t"},
			&cli.BoolFlag{Name: "direct", Usage: "let this machine's node serve the connections while it is healthy; only for clients that reconnect"},
			&cli.StringFlag{Name: "plain-socket", TakesFile: true, Usage: "with --direct and -k: also listen on `PATH`, for clients that do not reconnect"},
			&cli.StringFlag{Name: "bind", Aliases: []string{"b"}, Value: "127.0.0.1", Usage: "listen on `HOST`"},
			&cli.IntFlag{Name: "port", Aliases: []string{"p"}, Value: defaultNBDPort, Usage: "listen on `PORT`"},
			&cli.BoolFlag{Name: "persistent", Aliases: []string{"t"}, Usage: "keep running after the last client disconnects"},
			&cli.BoolFlag{Name: "read-only", Aliases: []string{"r"}, Usage: "serve the VDI read-only; it may then be open elsewhere"},
			&cli.StringFlag{Name: "at", Usage: "serve the last snapshot up to `TIME`: 14:02:30 (today), '2026-12-20 18:00', or 2026-12-20 (its end)"},
			&cli.StringFlag{Name: "export-name", Aliases: []string{"x"}, Usage: "export the VDI as `NAME`"},
			&cli.StringFlag{Name: "description", Aliases: []string{"D"}, Usage: "describe the export to clients as `TEXT`"},
			&cli.IntFlag{Name: "shared", Aliases: []string{"e"}, Usage: "serve at most `NUM` connections at a time, and let further ones wait; 0 means no limit"},
			&cli.IntFlag{Name: "handshake-limit", Value: 10, Usage: "disconnect clients whose handshake takes more than `SECONDS`"},
			&cli.BoolFlag{Name: "fork", Usage: "continue in the background once clients can connect"},
			&cli.StringFlag{Name: "pid-file", TakesFile: true, Usage: "write the process id to `FILE`"},
			&cli.DurationFlag{Name: "connect-timeout", Value: 30 * time.Second, Usage: "how long to wait for the cluster at startup"},
			&cli.StringFlag{Name: "log-level", Value: "warn", Usage: "debug, info, warn or error"},
			&cli.BoolFlag{Name: "verbose", Aliases: []string{"v"}, Usage: "the same as --log-level debug"},
			&cli.BoolFlag{Name: "version", Aliases: []string{"V"}, Usage: "print the version and exit", DisableDefaultText: true},
			&cli.BoolFlag{Name: "man", Usage: "print the manual page and exit: sheep-nbd --man | man -l -", DisableDefaultText: true},
			cliflags.AllowUser("local `USER,...` to admit by TCP besides root and this program's own"),
		}, slices.Concat(cliflags.Socket(""), certs.Flags(""), cliflags.Key(), deviceFlags(), readFlags(), freezeFlags(), offlineFlags(), tabFlags(), qemuFlags())...),
		Action: func(c *cli.Context) error {
			if c.Bool("version") || c.Bool("man") {
				return aboutItself(c, out)
			}
			if c.IsSet("tab") {
				return runTab(c, out, errs)
			}
			if err := checkQEMUOptions(c); err != nil {
				return err
			}
			if done, err := aboutDevices(c, out); done {
				return err
			}
			if c.Bool("fork") && !forked() { // before parse, which reads files that may be pipes
				return forkAndWait(c.Context)
			}
			o, err := parse(c)
			if err != nil {
				return err
			}
			return serve(c.Context, o)
		}},
		Args: []cmdline.Arg{{Name: "NAME", Help: "the VDI to serve; NAME:SNAP is one of its snapshots; QEMU's sheepdog:[HOST:PORT:]NAME[:SNAP] works too", Complete: cmdline.Exports}},
		Values: map[string]cmdline.Source{"tab": cmdline.VDIs, "tls": cmdline.OneOf("off", "allow", "require"), "offline": cmdline.Dirs, "tls-dir": cmdline.Dirs,
			"log-level": cmdline.OneOf("debug", "info", "warn", "error"), "block-size": cmdline.OneOf("512", "1024", "2048", "4096")},
		Examples: []string{
			"sheep-nbd -t -k /run/sheep-nbd/vm1.sock vm1",
			"sheep-nbd -a 10.0.0.1,10.0.0.2 --token-file token -k vm1.sock vm1",
			"sheep-nbd --vhost-user /run/sheep-nbd/vm1.sock vm1",
			"sheep-nbd -r -p 10810 vm1:monday",
			"sheep-nbd -c /dev/nbd0 --fork data",
			"sheep-nbd -d /dev/nbd0",
			"sheep-nbd --offline /mnt/node1,/mnt/node2 -k vm1.sock vm1",
		},
	}
	return cmdline.Build(&cli.App{HideVersion: true, DisableSliceFlagSeparator: true, Writer: out, ErrWriter: errs}, root, nil)
}

// aboutItself prints what needs neither cluster nor kernel.
func aboutItself(c *cli.Context, out io.Writer) error {
	text := "sheep-nbd version " + version.String() + "\n"
	if c.Bool("man") {
		text = guide.Page(c.App)
	}
	_, err := io.WriteString(out, text)
	return err
}

// parse checks the flags.
func parse(c *cli.Context) (*options, error) {
	o := &options{stay: c.Bool("persistent"), readOnly: c.Bool("read-only"), export: c.String("export-name"), describe: c.String("description"),
		clients: c.Int("shared"), shaking: time.Duration(c.Int("handshake-limit")) * time.Second, pidFile: c.String("pid-file"), connect: c.Duration("connect-timeout"), level: c.String("log-level")}
	usage := func(format string, v ...any) (*options, error) { return nil, usageError{fmt.Errorf(format, v...)} }
	if c.NArg() == 0 && c.IsSet("vhost-user") {
		return usage("name a socket and the VDI: sheep-nbd --vhost-user PATH NAME[:SNAP]")
	}
	if c.NArg() != 1 {
		return usage("name the VDI to serve: sheep-nbd [flags] NAME[:SNAP]; see sheep-nbd --help")
	}
	node, err := parseTarget(o, c.Args().First(), c.IsSet("offline"))
	if err == nil && c.IsSet("at") {
		err = parseTime(o, c.String("at"))
	}
	if err != nil {
		return nil, err
	}
	if c.Bool("verbose") {
		if c.IsSet("log-level") {
			return usage("use either -v or --log-level")
		}
		o.level = "debug"
	}
	if o.socket, err = cliflags.SocketOptions(c, "", cmp.Or(c.String("vhost-user"), c.String("socket"))); err != nil {
		return nil, usageError{err}
	}
	o.key.given = cliflags.KeyGiven(c)
	if o.key.source, err = cliflags.KeySource(c); err != nil {
		return nil, usageError{err}
	}
	device, err := parseDevice(c)
	if err != nil {
		return nil, err
	}
	o.device = device
	o.reads = readOptions{zone: c.String("zone"), primaryOnly: c.Bool("primary-reads")}
	if err := cmp.Or(checkVhost(c, o), checkDirect(c, o)); err != nil {
		return nil, err
	}
	if err := parseListening(c, o); err != nil {
		return nil, err
	}
	if err := parseSecurity(c, o); err != nil {
		return nil, err
	}
	if o.freezeHook, err = parseFreezeHook(c, o); err != nil {
		return nil, err
	}
	if o.offline, err = parseOffline(c); err != nil {
		return nil, err
	}
	o.bitmaps, o.needsDir = c.StringSlice("bitmap"), namesRelativePath(c, o)
	if len(o.offline.dirs) > 0 {
		return o, nil
	}
	address := cmp.Or(node, c.String("address"))
	if address == "" || !o.device.wanted {
		config := nodes.Configured()
		o.reads.zone, o.spare, o.own = cmp.Or(o.reads.zone, nodes.Zone()), config.Spare(), config.OwnNode()
	}
	if address == "" { // only then: /etc may lie on the device that waits for this process
		config := nodes.Configured()
		address = config.Own + "," + config.Peers
		if o.spare != nil {
			address += "," + strings.Join(o.spare.Others(), ",")
		}
	}
	o.nodes = nodes.Split(address, 0)
	if len(o.nodes) == 0 {
		return usage("-a names no node")
	}
	o.token, err = parseToken(c)
	return o, err
}

// parseListening checks the flags about NBD's sockets and clients.
func parseListening(c *cli.Context, o *options) error {
	usage := func(format string, v ...any) error { return usageError{fmt.Errorf(format, v...)} }
	port := c.Int("port")
	switch {
	case port < 1 || port > 65535:
		return usage("invalid port %d: use 1 to 65535", port)
	case o.clients < 0:
		return usage("invalid number of clients %d: use 0 for no limit", o.clients)
	case o.socket.Path != "" && (c.IsSet("bind") || c.IsSet("port")):
		return usage("use either -k PATH or -b HOST -p PORT")
	case c.IsSet("socket") && o.socket.Path == "":
		return usage("the socket's path is empty")
	case o.connect <= 0:
		return usage("invalid --connect-timeout %v", o.connect)
	case o.shaking < time.Second || o.shaking > time.Hour:
		return usage("invalid --handshake-limit %d: use 1 to 3600 seconds, so that silent clients cannot use up the connections", c.Int("handshake-limit"))
	}
	for what, text := range map[string]string{"a description": o.describe, "an export name": o.export} {
		switch {
		case len(text) > stringMax:
			return usage("%s of %d bytes: the limit is %d", what, len(text), stringMax)
		case !utf8.ValidString(text):
			return usage("%s that is not UTF-8: %q", what, text)
		}
	}
	o.bind = net.JoinHostPort(c.String("bind"), strconv.Itoa(port))
	return nil
}
