package daemon

import "fmt"

const (
	// idleFiles is about what a node has open without any client or object.
	idleFiles = 36
	// nodeFiles and driveFiles are kept for connections, raft's log and the journals.
	nodeFiles  = 96
	driveFiles = 16
	// An open object may take a second descriptor for direct reads, and a checkpoint opens further
	// objects and their directories.
	filesPerObject = 3
	objectFilesMin = 8
)

// CheckFiles refuses to run so many nodes in one process if they could not even connect.
func CheckFiles(nodes int) error {
	if limit := openFilesLimit(); limit != 0 && limit < uint64(nodes*idleFiles) {
		return fmt.Errorf("the nodes need more than %d open files, and the limit is %d; raise it with `ulimit -n`", nodes*idleFiles, limit)
	}
	return nil
}

// ObjectFiles is how many objects each drive can keep open within the process's limit on open
// files, if the process runs so many nodes with so many drives each.
func ObjectFiles(nodes, drives int) int {
	spare := int(min(openFilesLimit(), 1<<30))/nodes - nodeFiles - drives*driveFiles
	return max(objectFilesMin, spare/drives/filesPerObject)
}
