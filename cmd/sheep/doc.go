// Sheep is Sheepdog's one program: `sheep daemon` is a node, `sheep dev` a whole cluster to try,
// and everything else administers one.
//
// Files are named by what they do:
//
//	main.go shell.go     the program, what all commands share: streams, flags, the node to ask
//	fail.go              which error ends with which exit code
//	daemon.go            a node: flags and signals; package daemon is what it runs
//	dev.go               several nodes in this process
//	cluster.go node.go vdi*.go disk.go    one group of commands each
//	guide.go             arguments and examples, for --help and the manual page
//	completion.go        what shells offer for each argument
//	confirm.go progress.go
//
// What it shares with sheep-nbd is below internal/cli.
package main
