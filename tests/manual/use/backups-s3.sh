# shellcheck shell=bash disable=SC2154
# shellcheck source=/dev/null
. "$lib_dir/lib-archives.sh"
open_cluster 127.0.0.1
sheep vdi create vm 20G && head -c 16M /dev/urandom | sheep vdi write vm
(umask 077 && head -c 32 /dev/urandom | base64 >key && mkdir bucket)
# An encrypted directory has a bucket's layout. tests/e2e/backup/s77-s3 uses a real server.
instead 'sheep backup run s3:' 'sheep backup run bucket --archive-key-file key'
