// Sheep is Sheepdog's one program: `sheep daemon` is a node, `sheep dev` a whole cluster to try,
// and everything else administers one.
//
// The files of a group of commands begin with its name, as vdi_list.go does. Each command is
// declared above its action. args.go has the shared arguments, shell.go what all actions share, and
// fail.go the exit codes. The operations themselves are in package manage.
//
// What it shares with sheep-nbd is below internal/app/cli.
package main
