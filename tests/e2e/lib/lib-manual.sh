# shellcheck shell=bash disable=SC2154,SC2034
# Runs the console blocks of one page of the manual; see docs/develop/manual.md. The page's commands
# run in this shell, so our variables begin with page_.

# What a stage says about the commands that begin with PREFIX.
page_rules=()
before() { page_rules+=(before "$1" "$2"); }   # PREFIX CODE
instead() { page_rules+=(instead "$1" "$2"); } # PREFIX CODE
fails() { page_rules+=(fails "$1" yes); }      # PREFIX
settles() { page_rules+=(settles "$1" yes); }  # PREFIX

# On a busy machine, these show a node that reports late as unknown.
for page_command in status 'vdi list' 'vdi info' 'node list' 'cluster space'; do settles "sheep $page_command"; done

# rule KIND prints what the stage has said about $page_command.
rule() {
  local i
  for ((i = 0; i < ${#page_rules[@]}; i += 3)); do
    [[ ${page_rules[i]} != "$1" || $page_command != "${page_rules[i + 1]}"* ]] || printf '%s\n' "${page_rules[i + 2]}"
  done
}

# dev [OPTION...] starts a trial cluster.
dev() {
  local log=$W/dev${#started[@]}.log
  spawn sheep dev "$@" >"$log" 2>&1
  wait_until 300 says 'Ctrl-C stops' "$log"
}

# machine N [OPTION...] starts the secure node nodeN at 10.0.0.N, or starts it again.
machine() {
  ip addr replace "10.0.0.$1/32" dev lo
  spawn sheep daemon "/srv/node$1" --secure --name "node$1" --listen "10.0.0.$1" --nbd off "${@:2}" >>"$W/node$1.log" 2>&1
  node_pid[$1]=$spawned
  disown "$spawned" # or the shell reports it when a stage kills the node
  wait_until 120 test -S "/srv/node$1/nbd.sock"
}

# joined N has that node join the cluster of node1.
joined() { wait_until 120 sheep cluster join -a "10.0.0.$1" "$(sheep cluster token create -r)"; }

# installed COUNT [OPTION...] makes the cluster of docs/start/install.md. The options are for format.
installed() {
  local n
  export SHEEP_ADDRESS=10.0.0.1
  for n in $(seq "$1"); do machine "$n" || return; done
  wait_until 120 sheep cluster format "${@:2}" || return
  for n in $(seq 2 "$1"); do joined "$n" || return; done
  wait_until 300 eval 'sheep status | grep "^Cluster status: running"' && sheep cluster wait --healthy
}

# private_machine lets the page write to the system's directories without changing them.
private_machine() {
  local dir
  echo host1 >/proc/sys/kernel/hostname && ip link set lo up && mkdir -p "$W"/machine/{mnt,srv,run/lock,root,etc} || return
  for dir in "$repo" "$SHEEP_BIN" "$RIG" "$W"; do # they may lie below a directory that we cover
    mkdir -p "$W/machine$dir" && mount --bind "$dir" "$W/machine$dir" || return
  done
  cp -a /etc/. "$W/machine/etc" || return
  for dir in etc mnt srv run root; do mount --rbind "$W/machine/$dir" "/$dir" || return; done
  export HOME=/root TZ=UTC
  cd /root || return
}

# results drops the lines of progress and of logs, and the status's note that the machine is busy.
results() {
  tr -d '\0' | grep -av "$log_line" |
    sed -E 's/; --all explains overloaded$|^Other findings: overloaded\. |, overloaded\b//; s/(explains|findings:) overloaded,/\1/'
}

# shape prints its input as one line, with # for what differs between two runs.
shape() {
  results | tr -s '[:space:]' ' ' | sed -E '
    s/\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\b[0-9a-f]{6,}\b/#/g
    s/[0-9]+(\.[0-9]+)?/#/g
    s/#([hm]#)+/#/g
    s/# ?([KMGTP]i?B|B|bytes?|ms|s|seconds?|m|min|minutes?|h|hours?|d|days?)([^-_[:alnum:]]|$)/#\2/g
    s/^ //; s/ $//'
}

# same_shape SHOWN PRINTED. In SHOWN, "..." stands for any text, also of several lines.
same_shape() {
  # shellcheck disable=SC2053
  [[ $(shape <<<"$2") == $(shape <<<"$1" | sed 's/[][\\*?(|]/\\&/g; s/ \?\.\.\. \?/*/g') ]]
}

# as_shown runs $page_command once, and compares the result with $page_shown.
as_shown() {
  local page_code page_status
  page_code=$(rule instead)
  eval "${page_code:-$page_command}" >"$W/printed" 2>&1 </dev/null
  page_status=$?
  page_printed=$(results <"$W/printed")
  rm "$W/printed" # a command in the background keeps the old file
  if [ -n "$(rule fails)" ]; then [ $page_status != 0 ]; else [ $page_status = 0 ]; fi &&
    same_shape "$page_shown" "$page_printed" && return
  printf 'Exit status %s. The page shows:\n%sThe command printed:\n%s\n' $page_status "$page_shown" "$page_printed"
  return 1
}

settled() { wait_until 120 as_shown || as_shown; }

# run_command checks $page_command, and appends the output that the page should show.
run_command() {
  local page_code page_check=as_shown
  page_code=$(rule before)
  [ -z "$page_code" ] || must "before ${page_command:0:50}" eval "$page_code"
  [[ -z $(rule settles) || -n ${UPDATE_DOCS:-} && -z $page_shown ]] || page_check=settled
  check "${page_command%%$'\n'*}" $page_check || page_shown=${page_printed:+$page_printed$'\n'}
  printf %s "$page_shown" | sed "s/ *$//; s/^./$page_indent&/" >>"$W/page"
}

# run_blocks LINE... runs the console blocks among the lines, and writes the corrected $W/page.
run_blocks() {
  local page_line page_indent page_command='' page_shown page_gap='' page_printed
  for page_line in "$@" 'the end'; do
    if [ -z "$page_line" ]; then
      page_gap+=$'\n'
      continue
    fi
    if [[ -n $page_command && ($page_line != "$page_indent"* || $page_line == "$page_indent\$ "*) ]]; then
      run_command
      page_command=''
    fi
    if [[ $page_command == *\\ ]]; then
      page_command+=$'\n'${page_line#"$page_indent"}
    elif [ -n "$page_command" ]; then
      page_shown+=$page_gap${page_line#"$page_indent"}$'\n' page_gap=''
      continue
    elif [[ $page_line =~ ^(\ {4,})\$\ (.*) ]]; then
      page_indent=${BASH_REMATCH[1]} page_command=${BASH_REMATCH[2]} page_shown=''
    fi
    printf '%s%s\n' "$page_gap" "$page_line" >>"$W/page"
    page_gap=''
  done
}

run_page() {
  local page_file=$repo/docs/$1.md page_lines
  mapfile -t page_lines <"$page_file" || exit
  must "a machine of its own" private_machine
  must "the stage" . "$repo/tests/manual/$1.sh"
  run_blocks "${page_lines[@]}"
  [ -z "${UPDATE_DOCS:-}" ] || sed '$d' "$W/page" >"$page_file"
}
