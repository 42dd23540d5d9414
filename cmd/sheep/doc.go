// Sheep is Sheepdog's one program: `sheep daemon` is a node, `sheep dev` a whole cluster to try,
// and everything else administers one.
//
// The files of a group of commands begin with its name, as vdi_list.go does. shell.go has what all
// commands share, fail.go the exit codes, guide.go the examples for --help, and completion.go what
// shells offer for each argument. The operations themselves are in package manage.
//
// What it shares with sheep-nbd is below internal/cli.
package main
