# shellcheck shell=bash
# The long tests of scripts/test, and the slice of them that runs in CI.
: "${out:?}" "${results:?}"

raced_long=(./cluster/{replica,collect,transfer,erasure,holder,node,simulation}
  ./cluster/{admin,client,consensus}/... ./internal/{claim,direct} ./nvme ./objstore/... ./tests/world ./vdi)

# The slice ends after this many seconds, or when the whole run has taken run_seconds. A test that
# is cut short is left out, and does not fail.
slice_seconds=${SLICE_SECONDS:-480}
run_seconds=$((48 * 60))

fuzz_time=${FUZZ_TIME:-1m}

# The name of a long test is a path, and each of its prefixes names a part.
all_long_tests() {
  printf '%s\n' tests/mutations/*/*.patch | sed 's,^tests/,,; s,\.patch$,,'
  go list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' "${raced_long[@]}" | sed "s,^$(go list -m)/,race/,"
  # shellcheck disable=SC2016 # a program for awk
  git grep --untracked -lz 'tier\.Long(' -- '*_test.go' | xargs -0 awk '
    /^func / { name = $2; sub(/\(.*/, "", name) }
    /tier\.Long\(/ { package = FILENAME; sub("/[^/]*$", "", package); print "go/" package "/" name }'
  printf '%s\n' backups beyond damage density leaks mirror nvme-hosts old-images overwrites replay robot simulation site
  git grep --untracked -oE '^func Fuzz\w+' -- '*_test.go' | sed 's,^,fuzz/,; s,[^/]*:func ,,'
  test_files | xargs grep -l '^# long: ' | sed 's,^tests/e2e/,end-to-end/,'
}

# long_tests [PART...] prints the names of the long tests in these parts, or of all.
long_tests() {
  local part
  [ -s "$out/long" ] || all_long_tests >"$out/long"
  [ $# -gt 0 ] || cat "$out/long"
  for part; do
    awk -v part="${part%/}/" 'index($0 "/", part) == 1 { print; found = 1 } END { exit !found }' "$out/long" ||
      { echo "scripts/test: '$part' is no part of the long tests: see scripts/test long --list" >&2; return 1; }
  done
}

# long_parts divides all long tests into parts that each take a few hours at most.
long_parts() { long_tests | sed -E '\,^end-to-end/,!s,/.*,,; s,^(end-to-end/[^/]*)/.*,\1,' | awk '!seen[$0]++'; }

# install_for_long NAME...: the race tests of vdi use QEMU's tools. The end-to-end tests in CI's
# slice need no more than CI has.
install_for_long() {
  local name set=none
  for name; do
    case $name in
      race/* | fuzz/* | end-to-end/nodes/* | end-to-end/security/*) [ $set != none ] || set=ci ;;
      end-to-end/hosts/* | site) [ $set = long ] || set=hosts ;;
      end-to-end/*) set=long ;;
    esac
  done
  try_install $set
}

# mutations NAME... expects the tests to catch these deliberate bugs. Each is one result.
mutations() {
  local status
  TMPDIR=$out limited 7200 go run ./tests/mutations "$@" 2>&1 | tee "$out/mutations"
  status=$?
  sed -nE 's/^--- (PASS|FAIL): ([^ ]+) \([0-9.]+s\) .*/\1 mutation \2/p
    s/^--- SKIP: ([^ ]+) \([0-9.]+s\) (.*)/SKIP mutation \1\t\2/p' "$out/mutations" >>"$results"
  if [ $status != 0 ] && past_deadline; then
    out_of_time mutations
  elif [ $status != 0 ]; then
    grep -q '^--- FAIL: [^ ]* ([0-9.]*s) ' "$out/mutations" || failed "the mutations could not run"
  fi
}

# fuzz DIR TEST: by default, Go would spend the whole minute on minimizing its first new input. It
# also sometimes reports the end of -fuzztime as a failure, which then has no failing input.
fuzz() {
  limited 900 env -C "$1" go test -run '^$' -fuzz "^$2\$" -fuzztime "$fuzz_time" -fuzzminimizetime 10x |
    tee "$out/fuzz" && return
  [ "$(sed -n '/^--- FAIL/,/^FAIL/{/^ /p}' "$out/fuzz")" = '    context deadline exceeded' ]
}

# run_long NAME...: the mutations run together, since they share their test binaries.
run_long() {
  local name patches=()
  for name; do
    case $name in
      mutations/*) patches+=("${name##*/}") ;;
      race/*) race_tests 7200 "./${name#race/}" ;;
      go/*) SHEEP_LONG_TESTS=1 go_tests long: 3600 -run "^${name##*/}\$" "./$(dirname "${name#go/}")" ;;
      backups) go_tests year: 3600 -run YearOfBackups ./vdi/backup/archive -model.seeds 2 -model.runs 120 ;;
      beyond) go_tests beyond: 3600 -run BeyondRedundancy ./cluster/simulation -sim.beyond 200 ;;
      damage) go_tests damage: 14400 -run 'Table|TwoDamaged' ./tests/damage -damage.cells 0 -damage.seeds 200 ;;
      density) SHEEP_LONG_TESTS=1 go_tests density: 7200 -run ManyDisks ./cluster/simulation -density.disks 2000 -density.nodes 20 ;;
      leaks) go_tests leaks: 3600 -run '^TestLong$' ./cluster/simulation -sim.long 1000 ;;
      mirror) go_tests mirror: 7200 -run 'TestSimulation$' ./vdi/mirror -mirror.seeds 200 ;;
      nvme-hosts) go_tests nvme: 3600 -run NVMeHosts ./cluster/simulation -sim.nvme 100 ;;
      old-images) go_tests images: 3600 -run OldImages ./cluster/simulation -sim.images 24 -sim.coded-images 8 ;;
      overwrites) go_tests overwrites: 3600 -run OverwritesInAFullCluster ./tests/world -churn.mib 32 ;;
      replay) exact_replay ;;
      robot) go_tests robot: 3600 -run Robot ./tests/robot -robot.seeds 200 ;;
      simulation) step "200 new seeds of the simulation" limited 7200 go run ./tests/replay -fresh 200 simulation ;;
      site) can_run site root systemd-nspawn history && step "a site with a new seed" limited 7200 go run ./tests/site ;;
      fuzz/*) step "$name" fuzz "$(dirname "${name#fuzz/}")" "${name##*/}" ;;
      end-to-end/*) build_programs && end_to_end_test "${name##*/}" ;;
    esac
  done
  [ ${#patches[@]} = 0 ] || mutations "${patches[@]}"
}

# slice_of COMMIT prints the long tests for a commit. Each line of .ci/slice contributes so many
# consecutive tests of a part, from a position that the commit's hash determines.
slice_of() {
  local part count tests i
  while read -r part count; do
    mapfile -t tests < <(long_tests "$part")
    [ ${#tests[@]} -gt 0 ] || return 1
    [[ $count =~ ^[1-9][0-9]*$ ]] || { echo ".ci/slice: write a number of tests after '$part'" >&2; return 1; }
    for ((i = 0; i < count && i < ${#tests[@]}; i++)); do
      echo "${tests[(16#${1:0:8} + i) % ${#tests[@]}]}"
    done
  done < <(grep -vE '^(#|$)' .ci/slice)
}

slice() {
  local tests
  slice_of "$(git rev-parse HEAD)" >"$out/slice" || { failed ".ci/slice is valid"; return; }
  mapfile -t tests <"$out/slice"
  echo "scripts/test long ${tests[*]}"
  install_for_long "${tests[@]}"
  deadline=$((SECONDS + slice_seconds))
  [ -n "${SLICE_SECONDS:-}" ] || [ $deadline -le $run_seconds ] || deadline=$run_seconds
  run_long "${tests[@]}"
  # shellcheck disable=SC2034 # for results.sh
  deadline=
}
