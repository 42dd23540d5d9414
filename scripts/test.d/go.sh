# shellcheck shell=bash
# The Go tests of scripts/test.
: "${out:?}" "${results:?}"

# These packages have many goroutines, and are still quick with the race detector.
raced=(./{nbd,nvme,vhost}/... ./cluster/{wire,lease,gossip,guard}/...)

# go_tests LABEL SECONDS ARGUMENTS... runs go test. Each test is one result. Go's own limit is the
# shorter one, since it shows the goroutines of a test that hangs.
go_tests() {
  local label=$1 limit=$2 status
  shift 2
  : >"$out/go"
  [ -x "$out/report" ] || go build -o "$out/report" ./tests/tools/report || { failed "tests/tools/report builds"; return; }
  limited "$limit" go test -json -vet=off -count=1 -timeout $((limit - 60))s "$@" |
    "$out/report" -label "$label" "$out/go"
  status=$?
  flock "$results" tee -a "$results" <"$out/go" >/dev/null
  if [ $status != 0 ] && past_deadline; then
    out_of_time "${label}go test"
  elif [ $status != 0 ]; then
    grep -q '^FAIL' "$out/go" || failed "${label}go test ended with status $status"
  elif [ ! -s "$out/go" ]; then
    failed "${label}go test ran no test"
  fi
}

# Go's build cache does not keep test binaries, but Go does not link one again that -o has kept.
binaries=.test

# package_tests SECONDS ARGUMENTS... is go_tests for many packages. Some of them wait, so one more
# runs than there are processors.
package_tests() { go_tests "" "$1" -p $(($(nproc) + 1)) ${binaries:+-o "$binaries/"} "${@:2}"; }

short_go_tests() {
  local packages twins
  mapfile -t packages < <(go list -e -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./...)
  twins=$(printf '%s\n' "${packages[@]##*/}" | sort | uniq -d)
  [ -z "$twins" ] || { echo "No test binaries are kept, since two would be named: $twins"; binaries=; }
  package_tests 3600 -short "${packages[@]}"
  cp "$out/go" "$out/short"
}

# incomplete_tests prints "PACKAGE TEST" for each test that the stage short did not run in full:
# it skipped the test or a subtest, or the test asks testing.Short. If a helper asks, and does not
# skip at once, that counts for all tests of its package.
incomplete_tests() {
  # shellcheck disable=SC2016 # a program for awk
  git grep --untracked -lz 'testing\.Short()' -- '*.go' | xargs -0 awk '
    FNR == 1 { package = FILENAME; sub("/[^/]*$", "", package) }
    /^func / { name = $2; sub(/\(.*/, "", name) }
    helper && !/\.Skip/ { print package, "*" }
    { helper = 0 }
    /testing\.Short\(\)/ { if (name ~ /^(Test|Fuzz)/ && name != "TestMain") print package, name; else helper = 1 }' >"$out/asking"
  awk 'FILENAME ~ /asking$/ { asks[$0]; next }
    { sub("/.*", "", $3) }
    $3 ~ /^(Test|Fuzz|Example)/ && ($1 == "SKIP" || ($2 " " $3) in asks || ($2 " *") in asks) { print $2, $3 }' \
    "$out/asking" "$out/short" | sort -u
}

other_go_tests() {
  local packages names
  [ -s "$out/short" ] || { go_tests "" 1800 ./...; return; }
  incomplete_tests >"$out/incomplete"
  # In reverse order tests/world, which takes longest, does not run last and alone.
  mapfile -t packages < <(awk '{ print "./" $1 }' "$out/incomplete" | sort -ru)
  names=$(cut -d ' ' -f 2 "$out/incomplete" | sort -u | paste -sd '|')
  # These tests get their result now.
  grep -vxFf <(grep '^SKIP' "$out/short") "$results" >"$out/kept"
  cp "$out/kept" "$results"
  package_tests 2400 -run "^($names)\$" "${packages[@]}"
}

# repeats DRIVER SEEDS [FLAGS] runs each seed twice under tests/replay, and compares the traces.
repeats() {
  step "$* repeats exactly" limited 900 go run ./tests/replay -twice "$@" &&
    grep -E '^The |^pairs of| passed, ' "$out/step"
}

# The seeds are new in every run. A seed that fails says how to run it again.
simulation() {
  go_tests "" 900 -run '^TestSimulation$' ./cluster/simulation -sim.seeds 20
  go_tests one-copy: 300 -run '^TestSimulation$' ./cluster/simulation -sim.seeds 6 -sim.copies 1
}

# This is a long test, because it compiles everything once more, for another runtime.
exact_replay() {
  local first=$((1000000 + RANDOM * 30000))
  repeats simulation "$first-$((first + 3))"
  repeats simulation 5002-5003 -sim.kinds=passing -sim.faults=3
  repeats nvme-hosts 1
  repeats old-images 1
  repeats robot 1
  repeats mirror-pairs 12
}

# race_tests SECONDS ARGUMENTS... is go_tests with the race detector. A package that skips all its
# tests fails, since the detector has seen nothing of it.
race_tests() {
  local package
  go_tests race: "$1" -race -short "${@:2}"
  while read -r package; do
    failed "$package skips all its tests"
  done < <(awk '{ ran[$2] += $1 != "SKIP" } END { for (p in ran) if (!ran[p]) print p }' "$out/go")
}

# One seed of the simulation takes the detector through the node, replication, the store and the client.
race() {
  race_tests 900 "${raced[@]}"
  race_tests 1500 -run '^TestSimulation$' ./cluster/simulation -sim.seeds 1 -sim.faults 4
}
