# The programs of earlier releases, built from the history. `old COMMAND` runs COMMAND with those of
# commit $released. Each can share a cluster with every later program until the level is raised.
# needs: history
first_release=$("$repo/scripts/releases" 0.1)
second_release=$("$repo/scripts/releases" 0.2)
third_release=$("$repo/scripts/releases" 0.3)
fourth_release=$("$repo/scripts/releases" 0.4)
fifth_release=$("$repo/scripts/releases" 0.5)
sixth_release=$("$repo/scripts/releases" 0.6)
seventh_release=$("$repo/scripts/releases" 0.7)
newest_level=$(sed -n 's/^const NewestLevel = //p' "$repo/cluster/state/level.go") # of this tree
released=$first_release

# commit_of NAME prints the commit of a release such as 0.3, or of a revision of git.
commit_of() { "$repo/scripts/releases" "$1" 2>/dev/null || git -C "$repo" rev-parse --verify --short=7 "$1^{commit}"; }
level_of() { "$repo/scripts/releases" | awk -v release="$1" '$1 "" == release { print $2 }'; } # as text: 0.10 is not 0.1
known() { git -C "$repo" cat-file -e "$released^{commit}" || { echo "commit $released is not in this clone: this story needs the whole history (git fetch --unshallow)"; return 1; }; }
old_programs() { echo "$RIG/released/$released"; }
# build_old builds them once, and keeps them between runs.
build_old() (
  dir=$(old_programs)
  mkdir -p "$RIG/released" && exec 9>"$dir.lock" && flock 9 || exit
  [ ! -d "$dir" ] || exit 0
  mkdir -p "$W/src-$released" && git -C "$repo" archive "$released" | tar x -C "$W/src-$released" &&
    outside go build -C "$W/src-$released" -buildvcs=false -o "$dir.new/" ./cmd/sheep ./cmd/sheep-nbd && mv "$dir.new" "$dir"
)
old() { PATH=$(old_programs):$PATH "$@"; }
renew() { # renew N [old]: node N ends, and starts with the program of this tree or with the old one; then all is in sync again
  node_stop "$1" && ${2:-} node_start "$1" && wait_until 60 node_answers "$1" && wait_until 60 healthy "$1"
}
