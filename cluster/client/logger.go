package client

import "log/slog"

// Logger is that of the disk's Client, for what a server of the disk has to report.
func (d *Disk) Logger() *slog.Logger { return d.s.c.log }
