//go:build !linux

package vfs

// This error explains those that follow. The file's name makes the compiler print it first.
const _ int = "Sheepdog runs only on Linux: build it with GOOS=linux"
