// Sheep-csi is Sheepdog's driver for the Container Storage Interface (CSI). It gives Kubernetes and
// Nomad volumes that are VDIs.
//
//	orchestrator ─gRPC─┬▶ controller ─▶ manage.Client ──────────────────────▶ the cluster
//	                   └▶ node ─▶ mount ─▶ /dev/nbdN ─▶ sheep-nbd -c ───────▶ the cluster
//
// The controller keeps its state in attributes of the VDIs. The node service keeps a file for each
// staged volume. So the driver may be killed at any time, and every call may be repeated.
//
// Beside gRPC's goroutines there is one that watches the devices, and one for each sheep-nbd.
//
// `sheep-csi storage` is no part of the driver. It runs the nodes themselves in Kubernetes.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"google.golang.org/grpc/grpclog"

	"github.com/sheepdog-go/sheepdog/internal/logsink"
	"github.com/sheepdog-go/sheepdog/internal/version"
)

// config is the command line.
type config struct {
	endpoint    string
	clusterName string
	prefix      prefix
	nodeName    string
	stateDir    string
	nbdOptions  string
	maxVolumes  int64
}

func main() {
	errs := logsink.New(os.Stderr) // package log, and so the default logger, now write to it
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, errs))
	var code int
	if len(os.Args) > 1 && os.Args[1] == "storage" {
		code = storageMain(os.Args[2:])
	} else {
		code = driverMain()
	}
	errs.Flush()
	os.Exit(code)
}

// driverMain runs the driver, and returns its exit code.
func driverMain() int {
	var c config
	host, _ := os.Hostname()
	flag.StringVar(&c.endpoint, "endpoint", os.Getenv("CSI_ENDPOINT"), "listen at unix:///PATH or tcp://127.0.0.1:PORT; also $CSI_ENDPOINT")
	flag.StringVar(&c.clusterName, "cluster-name", os.Getenv("SHEEP_CSI_CLUSTER_NAME"),
		"the cluster's `name` in the topology, which must never change; also $SHEEP_CSI_CLUSTER_NAME (default: the cluster's id)")
	flag.StringVar((*string)(&c.prefix), "prefix", "", "the `name` of the token's tenant and a dot, such as acme., with which the names of new VDIs begin")
	flag.StringVar(&c.nodeName, "node-name", host, "this machine's `name`, which no other machine has")
	flag.StringVar(&c.stateDir, "state-dir", "/run/sheep-csi", "a `directory` that outlives the driver's container, but not a reboot")
	flag.StringVar(&c.nbdOptions, "nbd-options", "", "more `options` for sheep-nbd, such as '-C 4'")
	flag.Int64Var(&c.maxVolumes, "max-volumes", 0, "the most volumes that one machine gets; 0: any number")
	printVersion := flag.Bool("version", false, "print the version and exit")
	flag.Parse()
	if *printVersion {
		fmt.Println("sheep-csi version", version.String())
		return 0
	}
	if c.clusterName != "" && !labelValue.MatchString(c.clusterName) {
		fmt.Fprintf(os.Stderr, "sheep-csi: invalid cluster name %q: use up to 63 letters and digits, with . _ - between them\n", c.clusterName)
		return 64
	}
	if err := c.prefix.check(); err != nil {
		fmt.Fprintln(os.Stderr, "sheep-csi:", err)
		return 64
	}
	if flag.NArg() > 0 || c.nodeName == "" || c.maxVolumes < 0 {
		fmt.Fprintln(os.Stderr, "sheep-csi: give options only, a node name, and no negative number; see --help")
		return 64
	}
	if err := serve(c); err != nil {
		fmt.Fprintln(log.Writer(), "sheep-csi:", err)
		return 1
	}
	return 0
}

// serve runs until a signal ends it. Devices and mounts stay for the next process.
func serve(c config) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	listener, err := listen(c.endpoint)
	if err != nil {
		return err
	}
	devices := newKernelDevices(stages(c.stateDir), strings.Fields(c.nbdOptions))
	defer devices.close()
	serving, ended := context.WithCancel(context.Background()) // the last calls outlast ctx
	defer ended()
	go devices.watch(serving)
	server := newServer(c, devices, kernelMounts{})
	context.AfterFunc(ctx, server.Stop)
	slog.Info("listening", "version", version.String(), "endpoint", c.endpoint, "cluster", os.Getenv("SHEEP_ADDRESS"))
	return server.Serve(listener)
}
