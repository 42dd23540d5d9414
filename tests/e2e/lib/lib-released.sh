# The programs of earlier releases, built from the history. `old COMMAND` runs COMMAND with those of
# commit $released. Only the last release's programs share a cluster with those of this tree.
# needs: history
last_release=$("$repo/scripts/releases" | awk '$1 !~ /-dev$/ { last = $1 } END { print last }')
newest_level=$(sed -n 's/^const NewestLevel = //p' "$repo/cluster/state/level.go") # of this tree

# commit_of NAME prints the commit of a release such as 0.3, or of a revision of git.
commit_of() { "$repo/scripts/releases" "$1" 2>/dev/null || git -C "$repo" rev-parse --verify --short=7 "$1^{commit}"; }
old_programs() { echo "$RIG/released/$released"; }
# build_old builds them once, and keeps them between runs.
build_old() (
  dir=$(old_programs)
  mkdir -p "$RIG/released" && exec 9>"$dir.lock" && flock 9 || exit
  [ ! -d "$dir" ] || exit 0
  mkdir -p "$W/src-$released" && git -C "$repo" archive "$released" | tar x -C "$W/src-$released" &&
    outside go build -C "$W/src-$released" -buildvcs=false -o "$dir.new/" ./cmd/sheep ./cmd/sheep-nbd && mv "$dir.new" "$dir"
)
# use_release NUMBER builds that release for `old`, and sets $old_level.
use_release() {
  released=$(commit_of "$1")
  old_level=$("$repo/scripts/releases" | awk -v release="$1" '$1 "" == release { print $2 }') # as text: 0.10 is not 0.1
  must "release $1 is in this clone (else: git fetch --unshallow)" git -C "$repo" cat-file -e "$released^{commit}"
  must "release $1 builds" build_old
}
old() { PATH=$(old_programs):$PATH "$@"; }

# upgrade_stopped N... upgrades a release before 0.11: all nodes stop, start with the program of this
# tree, and get the newest level.
upgrade_stopped() {
  local n
  for n; do gone "${node_pid[$n]}" || node_stop "$n"; done
  for n; do node_start "$n"; done
  wait_until 120 on "$1" cluster upgrade && wait_until 120 healthy "$1"
}
