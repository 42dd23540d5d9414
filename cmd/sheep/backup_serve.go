package main

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/export"
)

func (s *shell) backupServeCommand() *command {
	flags := withAsk(withArchive(
		&cli.StringFlag{Name: "socket", TakesFile: true, Aliases: []string{"k"}, Usage: "listen on the unix socket `PATH` (required)"},
		&cli.StringFlag{Name: "at", DefaultText: "the newest", Usage: "serve the last backup up to `TIME`"}, tryDamagedFlag)...)
	return &command{Command: cli.Command{Name: "serve", Usage: "export a backup read-only over NBD", Action: s.backupServe,
		Description: "The command runs until it is interrupted. The export's name is NAME or empty. " +
			"It needs no cluster. If one answers, and has made a newer backup than the target has, the command asks for --at.",
		Flags: append(append(flags, cliflags.Socket("")...), cliflags.Key()...)},
		Args: []argument{archiveArg, archivedArg}, Examples: []string{"sheep backup serve /mnt/backup db --at 2026-12-20 -k /run/db.sock"}}
}

func (s *shell) backupServe(c *cli.Context) error {
	target, name := c.Args().Get(0), c.Args().Get(1)
	if c.String("socket") == "" || name == "" {
		return usagef("%s: name a VDI, and a unix socket with -k", c.Command.HelpName)
	}
	socket, err := cliflags.SocketOptions(c, "", c.String("socket"))
	if err != nil {
		return usagef("%s: %v", c.Command.HelpName, err)
	}
	at, err := moment(c)
	if err != nil {
		return usagef("%s: %v", c.Command.HelpName, err)
	}
	if err := s.serveBackup(c, target, name, at, socket); err != nil {
		return fmt.Errorf("Failed to serve %s from %s: %w", name, target, withOlder(err))
	}
	return nil
}

func (s *shell) serveBackup(c *cli.Context, target, name string, at time.Time, socket nbd.UnixSocket) error {
	keys, err := keySource(c)
	if err != nil {
		return err
	}
	known := s.mapIfAny(c, "the cluster may have made newer backups than this target has")
	a, err := s.readArchive(c, target)
	if err != nil {
		return err
	}
	image, err := archive.OpenImage(c.Context, a, name, at, known)
	if err != nil {
		return err
	}
	defer image.Close()
	for _, text := range image.Warnings {
		s.backupWarning(text)
	}
	h := image.Head
	cipher, err := keys.Unlock(c.Context, &state.VDI{Name: h.Disk, Encryption: h.Encryption})
	if err != nil {
		return err
	}
	backend, err := export.New(image.Image, strings.TrimSuffix(name, "/"), cipher)
	if err != nil {
		return err
	}
	defer backend.Close()
	s.becomeService()
	log := slog.New(slog.NewTextHandler(s.err, &slog.HandlerOptions{Level: slog.LevelWarn}))
	server, err := nbd.NewServer(nbd.Config{Logger: log, QuietDrain: true}, backend)
	if err != nil {
		return err
	}
	l, err := nbd.ListenUnix(socket)
	if err != nil {
		return err
	}
	defer l.Close()
	s.waits.Stop()
	s.printf("Serving the backup of %s taken at %s on %s\n", h.Disk, h.Taken.Local().Format(time.DateTime), socket.Path)
	s.out.Flush()
	defer server.Close()
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	select {
	case err := <-served:
		return err
	case <-c.Context.Done():
		ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context), 5*time.Second)
		defer cancel()
		server.Shutdown(ctx) // clients that do not finish in time are cut off
		return backend.Damage()
	}
}
