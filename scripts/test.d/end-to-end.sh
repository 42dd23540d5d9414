# shellcheck shell=bash
# The end-to-end tests of scripts/test: which stage has which, and which may run side by side.
: "${out:?}" "${results:?}"

# The tests of the stage core, and what each needs beyond core_needs.
core_needs=(jq pgrep ss qemu-img qemu-io)
declare -A core=(
  [s01-dev]="nbdinfo nbdcopy"
  [s04-kills]=""
  [s24-old-name]="nbdinfo"
  [s27-backup]=""
)

# These run alone, since they measure time. So does s14, whose nodes may fail a drive that is slow
# for 6 s, and drive-returns, whose mounts another test's mount namespace would keep alive.
alone='^(drive-returns|s21-upgrade.*|s01-dev|s03-guest-kill-primary|s04-kills|s05-snapshot|s06-join|s14-.*|s17-partitions|peer-network.*|two-nodes-and-a-witness|upgrade-with-a-witness|line-between-rooms)$'
# These have a guest, which keeps a processor busy. They run one after the other.
busy='^(s10-strangers|s11-attach|s02-image)$'
# These need little processor time.
small='^(s08-bad-input|s07-same-list|s12-services|s20-two-nodes|s15-space|s25-filled|s26-mounts|s09-powercut|cinder-client|s193-storage-pods|s194-chart)$'

# A test is an executable file in a directory of tests/e2e other than lib.
test_files() { find tests/e2e -mindepth 2 -maxdepth 2 -type f -perm -u+x ! -path '*/lib/*' | sort; }
file_of() { echo tests/e2e/*/"$1"; }
is_long() { grep -qs '^# long: ' "$(file_of "$1")"; }

build_programs() {
  [ -z "${WITNESS_BUILT:-}" ] || return 0
  step "the programs build" go build -o "$out/bin/" ./cmd/... &&
    step "the witness builds" bash -c '. scripts/rig/lib.sh && build_witness' &&
    export WITNESS_BUILT=1
}

# end_to_end_test NAME: each check of the test is one result. A line "# limit: SECONDS" in the test
# gives it more time.
end_to_end_test() {
  local name=$1 limit log=$out/$1.results status why
  limit=${STORY_LIMIT:-$(sed -n 's/^# limit: //p' "$(file_of "$name")" | grep . || echo 1200)}
  : >"$log"
  SHEEP_BIN=$out/bin STORY_LOG=$log limited "$limit" "$(file_of "$name")" 2>&1 | tee "$out/$name.output"
  status=$?
  if [ $status != 0 ] && past_deadline; then
    sed -i '\,/ran_to_its_end$,d' "$log"
    out_of_time "$name"
  elif [ $status = 124 ] || [ $status = 137 ]; then
    failed "$name: not done after $limit s"
  elif [ $status != 0 ]; then
    grep -q '^FAIL' "$log" || failed "$name: exit status $status"
  fi
  flock "$results" tee -a "$results" <"$log" >/dev/null
  sed -n 's/^    skipped: //p' "$out/$name.output" | while read -r why; do left_out "$name" "$why"; done
}

# lane SUBNET NAME... runs those tests that no other lane has taken. It prints each one's output
# when it has ended.
lane() {
  local name
  trap 'exit 130' INT TERM
  export SUBNET=$1
  shift
  for name; do
    mkdir "$out/$name.taken" 2>/dev/null || continue
    echo "=== RUN   stories/$name"
    end_to_end_test "$name" >"$out/$name.taken/output"
    flock "$out" sed '1{/^=== RUN/d}' "$out/$name.taken/output"
  done
}

# side_by_side NAME...: two lanes work through the tests from both ends, with the busy ones at the
# first end. A third lane takes the small ones.
side_by_side() {
  local name forward=() backward=() third=() lanes=()
  build_programs || return
  for name; do
    if [[ $name =~ $alone ]]; then
      end_to_end_test "$name"
    elif [[ $name =~ $busy ]]; then
      forward=("$name" "${forward[@]}") backward+=("$name")
    else
      forward+=("$name") backward=("$name" "${backward[@]}")
      [[ ! $name =~ $small ]] || third+=("$name")
    fi
  done
  lane 7 "${forward[@]}" & lanes+=($!)
  lane 57 "${backward[@]}" & lanes+=($!)
  lane 87 "${third[@]}" & lanes+=($!)
  wait "${lanes[@]}"
}

# core_tests COMMAND... runs the command beside the tests, which mostly wait. Only s01-dev has to
# end first: it listens on the default ports, where Go tests must not find a cluster.
core_tests() {
  local name needs first='' tests=() background
  for name in $(printf '%s\n' "${!core[@]}" | sort); do
    read -ra needs <<<"${core[$name]}"
    can_run "$name" "${core_needs[@]}" "${needs[@]}" || continue
    if [ "$name" = s01-dev ]; then first=$name; else tests+=("$name"); fi
  done
  if [ ${#tests[@]} = 0 ] || ! build_programs; then "$@"; return; fi
  BUSY_MACHINE=1 FORMAT_FLAGS='--pgs 64' lane 7 "${tests[@]}" &
  background=$!
  [ -z "$first" ] || BUSY_MACHINE=1 end_to_end_test "$first"
  "$@"
  wait $background
}

# other_tests repeats the core tests that measure time, with their real limits.
other_tests() {
  local name tests=()
  for name in $(test_files | sed 's,.*/,,' | sort); do
    [[ -v core[$name] && ! $name =~ $alone ]] || is_long "$name" || tests+=("$name")
  done
  side_by_side "${tests[@]}"
}
