// Sheep-nbd serves one VDI of a cluster over NBD, in the shape of qemu-nbd. It is by itself a full
// client of the cluster: it learns the agreed map from any node it is told, talks to primaries
// directly, and goes on when any of them dies.
//
// main.go has the flags and exit codes, and serve.go the server's life. Package nbdkernel attaches
// kernel devices, and package offline reads the drives of stopped nodes. Package vhost serves a
// guest's rings, and package direct passes connections to the local node.
package main
