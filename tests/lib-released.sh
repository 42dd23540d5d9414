# The programs of the first release, built from the history. `old COMMAND` uses them.
released=db5511a # the first release: it stays able to share a cluster with every later program until the level is raised

known() { git -C "$repo" cat-file -e "$released^{commit}" || { echo "commit $released is not in this clone: this story needs the whole history (git fetch --unshallow)"; return 1; }; }
build_old() {
  mkdir -p "$W/old/src" && git -C "$repo" archive "$released" | tar x -C "$W/old/src" && cd "$W/old/src" && go build -buildvcs=false -o "$W/old/" ./cmd/sheep ./cmd/sheep-nbd
}
old() { PATH=$W/old:$PATH "$@"; }
renew() { # renew N [old]: node N ends, and starts with the program of this tree or with the old one; then all is in sync again
  node_stop "$1" && ${2:-} node_start "$1" && wait_until 60 node_answers "$1" && wait_until 60 healthy "$1"
}
