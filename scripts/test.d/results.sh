# shellcheck shell=bash
# Results, durations and time limits of scripts/test.

# A result is a line "PASS NAME", "FAIL NAME" or "SKIP NAME<tab>REASON".
results=${out:?}/results
touch "$results" "$out/durations"

failed() { echo "--- FAIL: $1"; echo "FAIL $1" >>"$results"; }
left_out() { echo "--- SKIP: $1: $2"; printf 'SKIP %s\t%s\n' "$1" "$2" >>"$results"; }

# step NAME COMMAND...: the command's status is one result. Its output is shown if it fails.
step() {
  local name=$1 begun=$SECONDS word=PASS
  shift
  "$@" >"$out/step" 2>&1 || word=FAIL
  if [ $word = FAIL ] && past_deadline; then out_of_time "$name"; return 1; fi
  [ $word = PASS ] || sed 's/^/    /' "$out/step"
  echo "--- $word: $name ($((SECONDS - begun))s)"
  echo "$word $name" >>"$results"
  [ $word = PASS ]
}

# can_run NAME NEED... leaves NAME out if a need is not met. A need is a program, "root", or
# "history", which a shallow clone lacks.
can_run() {
  local name=$1 need lacking=
  shift
  for need; do
    case $need in
      root) [ "$(id -u)" = 0 ] || lacking+=", root" ;;
      history) [ "$(git rev-parse --is-shallow-repository)" = false ] || lacking+=", git fetch --unshallow" ;;
      *) command -v "$need" >/dev/null || lacking+=", $need" ;;
    esac
  done
  [ -z "$lacking" ] || { left_out "$name" "needs ${lacking#, }"; false; }
}

# deadline is the value of $SECONDS at which the slice of long tests ends; empty outside the slice.
deadline=
past_deadline() { [ -n "$deadline" ] && [ $SECONDS -ge "$deadline" ]; }
out_of_time() { left_out "$1" "the slice's time was over"; }

# limited SECONDS COMMAND... ends the command and its children at the limit, at the deadline, or
# at Ctrl-C, which does not reach the process group of timeout by itself.
limited() (
  limit=$1
  shift
  past_deadline && exit 124
  [ -z "$deadline" ] || [ $((deadline - SECONDS)) -ge "$limit" ] || limit=$((deadline - SECONDS + 1))
  timeout -k 30 "$limit" "$@" &
  trap 'kill $!; wait; exit 130' INT TERM
  wait $!
)

# took NAME BEGUN records the time since $SECONDS was BEGUN.
took() {
  local seconds=$((SECONDS - $2))
  printf '%3d:%02d  %s\n' $((seconds / 60)) $((seconds % 60)) "$1" | tee -a "$out/durations"
}

timed() {
  local name=$1 begun=$SECONDS status
  shift
  echo "=== $name"
  "$@"
  status=$?
  took "$name" $begun
  return $status
}

summary() {
  local failures
  if grep -q '^SKIP' "$results"; then
    printf '\nLeft out:\n'
    awk -F '\t' '/^SKIP/ { if (++count[$2] <= 3) names[$2] = names[$2] ", " substr($1, 6) }
      END { for (why in count) printf "  %s: %s%s\n", why, substr(names[why], 3), (count[why] > 3 ? " and " count[why] - 3 " more" : "") }' \
      "$results" | sort
  fi
  # The output of a failed check is otherwise far above, before the ends of the test's logs.
  grep -hs -A4 '^    --- FAIL: ' "$out"/*.output | cut -c1-400
  printf '\nMinutes:\n'
  cat "$out/durations"
  echo
  grep '^FAIL' "$results"
  failures=$(grep -c '^FAIL' "$results")
  echo "$(grep -c '^PASS' "$results") passed, $failures failed"
  [ "$failures" = 0 ]
}
