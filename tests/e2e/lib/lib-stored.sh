# shellcheck shell=bash
# shellcheck disable=SC2154,SC2317,SC2016,SC2034,SC2004 # lib.sh has the variables, and check calls functions and eval
# The table of stored clusters. A row is a release, which writes a cluster of three nodes with the
# features that it has, begins some jobs, and ends. The programs of this tree then open a copy of
# its directories in each of the ways that $ways lists.
#
# A row's files are in $row: "now" has all that changes, and "stored" is the copy of it. $expected
# has a file for each VDI and snapshot, under the name NAME[:TAG].
# needs: root qemu-io
. "$lib_dir/lib-released.sh"
. "$lib_dir/lib-nvmehost.sh"

ways=${WAYS:-offline going_back all_nodes one_missing rescue}
oldest_level=11 # that the programs serve
size=$((5 << 20)) standby=4 connected_host=$(nqn connected) revoked_host=$(nqn revoked)

# choose_variant RELEASE: most clusters are secure, and all their nodes are killed at once.
choose_variant() {
  case $1 in
    0.1|0.10.0-dev) secure='' ending=killed ;;
    0.3) secure='' ending=stopped ;;
    0.4|0.7|0.10) secure=1 ending=degraded ;;
    0.6|0.11) secure=1 ending=shut_down ;;
    *) secure=1 ending=killed ;;
  esac
  ending=${ENDING:-$ending}
}

has() { [ "$old_level" -ge "$1" ]; } # has LEVEL: the release has the features of that level
is_too_old() { ! has $oldest_level; }

# stored_row RELEASE runs one row.
stored_row() {
  release=$1 row=$W/$1 NODE_DIRS=$W/$1/now expected=$W/$1/now/expected
  use_release "$release"
  choose_variant "$release"
  mkdir -p "$expected" "$NODE_DIRS/second-drive"
  head -c 32 /dev/urandom | base64 | install -m 600 /dev/stdin "$row/key"
  more_dirs[1]=,$NODE_DIRS/second-drive
  for n in 1 2 3 $standby; do node_flags[$n]=${secure:+--secure}; done
  if has 4; then
    [ -e "$W/nvmehost" ] || must "the NVMe host builds" build_nvmehost
    with_portals 3 --nvme-insecure ${secure:+--secure}
  fi

  old write_cluster
  cp -a --sparse=always "$NODE_DIRS" "$row/stored"
  for way in $ways; do
    new_logs "$release-before-$way"
    rm -r "$NODE_DIRS" && cp -a --sparse=always "$row/stored" "$NODE_DIRS"
    "open_$way"
    stop_started 2>/dev/null
  done
  new_logs "$release"
  [ -n "${KEEP:-}" ] || rm -r "$NODE_DIRS" "$row/stored"
}

# Writing. All of it runs with the release's programs.

# write_to NAME [OPTION...] writes random bytes across the end of the first object, also into the
# expected contents. Each write covers only a part of the earlier ones.
write_to() {
  local file=$expected/$1 sector=$((8192 - 50 - RANDOM % 500))
  head -c 300K /dev/urandom >"$row/piece" && truncate -s ">$size" "$file" &&
    dd if="$row/piece" of="$file" bs=64K seek=$((sector * 512)) oflag=seek_bytes conv=notrunc status=none &&
    on 1 vdi write "$1" $((sector * 512)) "${@:2}" <"$row/piece"
}
new_vdi() { on 1 vdi create "$1" $size "${@:2}" && write_to "$1"; }
same_as() { cp "$expected/$1" "$expected/$2"; }
snapshot() { on 1 vdi snapshot "$1" -s "$2" && same_as "$1" "$1:$2"; }
as() { SHEEP_TOKEN_FILE=$row/$1.token "${@:2}"; }
writes() { must "$release writes $1" "${@:2}"; }

write_cluster() {
  if [ -n "$secure" ]; then FORMAT_FLAGS="--pgs 4" secure_up 3; else FORMAT_FLAGS="--pgs 4" cluster_up 3; fi
  writes "a setting" on 1 cluster set resume-wait 3s
  writes "snapshots, a clone and a rollback" write_history
  writes "two copies" new_vdi pair -c 2
  if has 2; then
    writes "an encrypted VDI" write_encrypted
    writes "a limit and an attribute" eval 'on 1 vdi set vm iops=50000 && on 1 vdi setattr vm owner alice'
    writes "an archive" eval 'mkdir -m 700 "$NODE_DIRS/archive" && on 1 backup run "$NODE_DIRS/archive" clone'
    [ -z "$secure" ] || writes "a user" eval 'on 1 access create alice >"$row/alice.token" && on 1 access grant alice read vm'
  fi
  if has 3; then
    writes "an erasure code" write_encoded coded -c 2:1
    writes "compressed copies" write_encoded compressed --compress
    writes "the trash" eval 'new_vdi deleted && on 1 vdi delete deleted -f && mv "$expected/deleted" "$row"'
    writes "a mirror" write_mirror
  fi
  if has 4; then
    [ -z "$secure" ] || writes "a tenant" write_tenant
    writes "NVMe grants, one of them in use" begin_nvme
  fi
  if has 12; then
    writes "a UID and an ETag" write_etag
    writes "a protected snapshot" on 1 vdi set vm:monday protected=true
    [ -z "$secure" ] || writes "one that a tenant has protected" write_own_protection
    writes "a restore in place" write_in_place
    writes "a rollback without a later write" write_rollback
  fi

  writes "through clients that stay connected" begin_sessions
  if has 2; then
    writes "a handover" on 1 vdi handover at-node --for 1h
    writes "a part of a restore" begin_restore
  fi
  ! has 5 || writes "a part of a fill" begin_fill
  ! has 2 || writes "a part of a transfer" begin_transfer
  writes "the turn for a restart" begin_restart
  ! has 2 || must "$release has not finished the transfer" transfers_are 1
  must "$release ends: $ending" "end_$ending"
  stop_started 2>/dev/null
}

write_history() {
  new_vdi vm && snapshot vm monday && write_to vm && on 1 vdi snapshot vm -s dropped && write_to vm && snapshot vm tuesday &&
    on 1 vdi clone vm -s monday clone && same_as vm:monday clone && write_to clone &&
    write_to vm && on 1 vdi rollback vm -s tuesday -f && same_as vm:tuesday vm && write_to vm &&
    on 1 vdi delete vm -s dropped -f
}
write_encrypted() { on 1 vdi create secret $size --encrypt --key-file "$row/key" && write_to secret --key-file "$row/key"; }
# write_encoded NAME OPTION...: a snapshot is encoded, and a later change is not.
write_encoded() {
  seq 700000 >"$expected/$1" && on 1 vdi create "$1" $size "${@:2}" && on 1 vdi write "$1" <"$expected/$1" &&
    write_to "$1" && snapshot "$1" encoded && on 1 vdi compact "$1" && write_to "$1"
}
write_tenant() {
  on 1 tenant create acme --size 8M && on 1 access create acme --tenant acme >"$row/acme.token" && as acme new_vdi acme.db
}
write_own_protection() {
  on 1 tenant set acme --may-set protected && as acme snapshot acme.db own && as acme on 1 vdi set acme.db:own protected=true
}
field_of() { on 1 vdi info "$1" --json | jq -er ".$2"; }
write_etag() {
  new_vdi tagged && stale_etag=$(field_of tagged etag) && on 1 vdi set tagged iops=40000 &&
    uid=$(field_of tagged uid) && etag=$(field_of tagged etag)
}
write_in_place() {
  new_vdi repaired && on 1 backup run "$NODE_DIRS/archive" repaired && same_as repaired repaired:backup && write_to repaired &&
    on 1 backup restore "$NODE_DIRS/archive" repaired --in-place -f && mv "$expected/repaired:backup" "$expected/repaired"
}
roll_back() { on 1 vdi rollback reset -s clean -f && same_as reset:clean reset; }
write_rollback() { new_vdi reset && snapshot reset clean && write_to reset && roll_back; }

standby_start() { JOIN=$(addr $standby) node_start $standby; }
pull() { on $standby mirror run "sheep://$(addr 1)" ${secure:+--peer-token-file "$row/peer.token"}; }
write_mirror() {
  standby_start && wait_until 60 node_answers $standby && on $standby cluster format --copies 1 --pgs 4 &&
    wait_until 60 healthy $standby && new_vdi mirrored && on 1 vdi set mirrored mirror=shop || return
  [ -z "$secure" ] || { on 1 access create peer >"$row/peer.token" && on 1 access grant peer mirror shop; } || return
  ! has 12 || write_former_members || return
  pull && cp "$expected/mirrored" "$row/pulled" && write_to mirrored
}
# One member is renamed, and the only member of another set is deleted.
write_former_members() {
  [ -z "$secure" ] || on 1 access grant peer mirror emptied || return
  new_vdi member && on 1 vdi set member mirror=shop && new_vdi last && on 1 vdi set last mirror=emptied && pull &&
    on 1 vdi rename member renamed && mv "$expected/member" "$expected/renamed" &&
    on 1 vdi delete last --with-snapshots --purge -f && mv "$expected/last" "$row"
}

uuid_of() { on 1 nvme grant "$1" "$2" -r | cut -d ' ' -f 2 | grep .; }
host_connects() { host_up connected 1 ${secure:+-secrets "$secrets"}; }
begin_nvme() {
  on 1 vdi create exported $size && on 1 vdi create spare $size || return
  [ -z "$secure" ] || secrets=$(on 1 nvme secret "$connected_host" -r) || return
  uuid=$(uuid_of exported "$connected_host") && spare_uuid=$(uuid_of spare "$revoked_host") &&
    on 1 nvme revoke spare "$revoked_host" -f && host_connects && host connected write 7 &&
    head -c 4096 /dev/zero | tr '\0' '\7' >"$expected/exported" && truncate -s $size "$expected/exported"
}

# hold NAME URI: a client writes and flushes, and keeps the VDI open.
hold() {
  local write='write -P 9 4090k 64k'
  qemu-io -f raw -c "$write" "$expected/$1" || return
  spawn stdbuf -oL qemu-io -f raw -c "$write" -c flush -c 'read 0 512' -c 'sleep 3600000' "$2" >"$row/$1.out" 2>&1
  wait_until 60 says '^read' "$row/$1.out" && silent failed "$row/$1.out"
}
begin_sessions() {
  new_vdi at-server && nbd_serve "$row/server.sock" at-server && server=$spawned &&
    hold at-server "nbd+unix:///at-server?socket=$row/server.sock" &&
    new_vdi at-node && hold at-node "$(uri 1 at-node)"
}

# The restore gets half of its file, and waits for the rest.
lists() { on 1 vdi list -r | grep -e "$1"; }
begin_restore() {
  on 1 vdi backup vm -s monday "$row/monday.bak" || return
  sheep vdi restore -a "$(addr 1)" restored < <(head -c 200000 "$row/monday.bak" && exec tail -f --pid $$ /dev/null) >"$row/restore.out" 2>&1 &
  track $!
  wait_until 60 lists restor
}

begin_fill() {
  head -c $size /dev/urandom >"$row/source.raw" && cp "$row/source.raw" "$row/filled" || return
  spawn sheep vdi import -a "$(addr 1)" "$row/source.raw" filled --now --bandwidth 16K >"$row/import.out" 2>&1
  wait_until 60 says "can be used now" "$row/import.out" &&
    qemu-io -f raw -c 'write -P 7 4500k 64k' "$row/filled" && qemu-io -f raw -c 'write -P 7 4500k 64k' "$(uri 1 filled)"
}

speed() { on 1 cluster set recovery-floor "$1" && on 1 cluster set recovery-speed "$1"; }
transfers_are() { on 1 cluster info --json | jq -e "(.transfers | length) == $1"; }
begin_transfer() {
  head -c 10M /dev/urandom >"$expected/moved" && on 1 vdi create moved 10M -c 2 && on 1 vdi write moved <"$expected/moved" &&
    snapshot moved before && write_to moved && speed 4K && on 1 vdi alter-copy moved -c 3 -f --no-wait
}

# Below level 3, later programs took their turn by creating this VDI.
begin_restart() {
  if has 3; then on 3 node maintenance self on --restart -f; else on 1 vdi create .sheepdog-restart-turn.0 512; fi
}

# The server dies first, so that its session is stored.
end_killed() { kill -9 "$server" && node_vanish 1 2 3; }
end_stopped() { kill -9 "$server" && kill "${node_pid[1]}" "${node_pid[2]}" "${node_pid[3]}" && all_end; }
end_shut_down() { kill -9 "$server" && on 1 cluster shutdown && all_end; }
end_degraded() { node_vanish 3 && write_to vm && write_to pair && kill -9 "$server" && node_vanish 1 2; }
all_end() { wait_until 60 eval 'gone "${node_pid[1]}" && gone "${node_pid[2]}" && gone "${node_pid[3]}"'; }

# Opening.

needs() { must "$release, $way: $1" "${@:2}"; }
shows() { check "$release, $way: $1" "${@:2}"; }
start() { for n; do node_start "$n"; done; }

# all_equal READER [NAME...] compares the named VDIs and snapshots, or all.
all_equal() {
  local name names=("${@:2}") status=0
  [ $# -gt 1 ] || mapfile -t names < <(ls "$expected")
  for name in "${names[@]}"; do
    SHEEP_KEY_FILE=$row/key "$1" "$name" | cmp - "$expected/$name" && continue
    echo "$name is wrong"
    status=1
  done
  return $status
}
online() { if [[ $1 == *:* ]]; then on 1 vdi read "${1%:*}" -s "${1#*:}"; else on 1 vdi read "$1"; fi; }
offline() { sheep disk export "$NODE_DIRS"/{n1,second-drive,n2,n3} "$1" -; }
is() { on "$1" vdi read "$2" | cmp - "$3"; } # is NODE NAME FILE

condition_is() { on "$1" cluster info --json | jq -e --arg is "$2" '.condition == $is'; }
level_is() { on 1 cluster info --json | jq -e ".levels.now == $1"; }
is_healthy() { CLI_LIMIT=200 on "${1:-1}" cluster wait --healthy --timeout 3m; }
await_level() {
  if is_too_old; then needs "the cluster waits, and says why" wait_until 60 condition_is 1 level-too-old; fi
  needs "it keeps its level" wait_until 60 level_is "$old_level"
}
raise_level() { needs "the level is raised" eval "wait_until 60 on 1 cluster upgrade $* && level_is $newest_level"; }

open_offline() { shows "every byte is right" all_equal offline; }

open_going_back() {
  start 1 2 3
  await_level
  needs "the nodes stop" eval 'kill "${node_pid[1]}" "${node_pid[2]}" "${node_pid[3]}" && all_end'
  old start 1 2 3
  needs "the release serves again" old wait_until 90 all_equal online vm
  shows "every byte is right" old all_equal online
}

open_all_nodes() {
  start 1 2 3
  await_level
  raise_level
  needs "resyncs get their speed back" speed 100M
  finish_jobs
  use_features
  is_sound
}

open_one_missing() {
  start 1 2
  await_level
  if is_too_old; then
    shows "the raise needs a confirmation" eval '! on 1 cluster upgrade </dev/null && level_is $old_level'
    raise_level --force
  fi
  shows "every byte is right" all_equal online
  needs "resyncs get their speed back" speed 100M
  start 3
  needs "the third node returns" is_healthy
  raise_level
  finish_jobs
  is_sound
}

open_rescue() {
  start 1
  needs "the survivor advises the rescue" wait_until 60 eval 'on 1 cluster info | grep "sheep cluster rescue"'
  CLI_LIMIT=180 needs "it is rescued" on 1 cluster rescue -f
  if is_too_old; then
    raise_level --force
  elif [ "$old_level" != "$newest_level" ]; then
    shows "the lost nodes keep the level" eval '{ ! on 1 cluster upgrade --force; } 2>"$row/refusal" && grep "does not respond" "$row/refusal"'
  fi
  # Until then a read would take a snapshot, for which one copy is too few.
  needs "the dead clients' sessions end" wait_until 90 omits 'at-server|at-node' on 1 vdi lock list -r
  shows "it has the VDIs with three copies" all_equal online vm vm:monday vm:tuesday clone at-server at-node
  needs "resyncs get their speed back" speed 100M
  for n in 2 3; do
    start $n
    needs "node $n is superseded" wait_until 60 condition_is "$n" superseded
    CLI_LIMIT=180 needs "it joins" on "$n" cluster rescue --join -f
  done
  raise_level
  finish_jobs
  is_sound
}

is_sound() {
  shows "every byte is right in the end" all_equal online
  needs "the cluster is healthy" is_healthy
  shows "all replicas are equal" replicas_equal
}

# rewrites NAME: another client can write. It writes what is there.
rewrites() { head -c 512 "$expected/$1" | on 1 vdi write "$1"; }
finish_jobs() {
  needs "the restart is over" is_healthy
  shows "and has left no VDI" wait_until 30 omits restart-turn on 1 vdi list -r
  shows "the dead clients' VDIs can be written" wait_until 90 eval 'rewrites at-server && rewrites at-node'
  if has 2; then
    shows "the transfer ends" eval 'wait_until 90 transfers_are 0 && on 1 vdi list --json moved | jq -e "all(.copies == 3)"'
    shows "the restore is repeated" eval 'on 1 vdi restore restored "$row/monday.bak" && is 1 restored "$expected/vm:monday"'
  fi
  if has 5; then
    shows "the fill is incomplete" eval 'on 1 vdi fill | grep ^filled'
    shows "it is completed" eval 'on 1 vdi import "$row/source.raw" filled --now && is 1 filled "$row/filled"'
  fi
}

refuses() { expect_rc 1 on 1 "${@:2}" && says "$1" "$W/err"; } # refuses REGEX ARGUMENT...
set_is_ok() { on "$1" mirror status --json | jq -e --arg set "$2" 'any(.sets[]; .name == $set and .condition == "ok")'; }
trash_of() { on 1 vdi list --trash -r "$1" | cut -d ' ' -f 1 | grep .; }
use_features() {
  shows "the setting holds" eval 'on 1 cluster set -r | grep "^resume-wait 3"'
  has 2 || return 0
  shows "so do the limit and the attribute" eval 'on 1 vdi set vm | grep 50000 && on 1 vdi getattr vm owner | grep -x alice'
  shows "the archive is continued" eval 'write_to clone && on 1 backup run "$NODE_DIRS/archive" clone'
  shows "and restored" eval 'on 1 backup restore "$NODE_DIRS/archive" clone back && is 1 back "$expected/clone"'
  [ -z "$secure" ] || shows "the user has its right, and no other" as alice eval 'all_equal online vm && ! online pair'
  has 3 || return 0
  shows "the trash has its VDI" eval 'on 1 vdi undelete deleted && is 1 deleted "$row/deleted"'
  standby_start
  needs "the standby is upgraded" wait_until 60 on $standby cluster upgrade
  shows "it has its copy" is $standby mirrored "$row/pulled"
  shows "and gets the next change" eval 'pull && is $standby mirrored "$expected/mirrored"'
  has 4 || return 0
  [ -z "$secure" ] || shows "the tenant has its VDI and its quota" as acme eval 'all_equal online acme.db && ! on 1 vdi create acme.more $size'
  shows "the NVMe host reads its block" eval 'host_connects && host connected check 7 && host connected disconnect'
  shows "its namespace keeps its UUID" test "$(uuid_of exported "$connected_host")" = "$uuid"
  has 12 || return 0
  shows "the UID and the ETag are unchanged" test "$(field_of tagged uid) $(field_of tagged etag)" = "$uid $etag"
  shows "a stale ETag is refused" refuses "has changed" vdi set tagged iops=1 --if-match "$stale_etag"
  shows "the stored ones match" eval 'on 1 vdi set tagged iops=41000 --if-match "$etag" && on 1 vdi set tagged iops=42000 --if-match "$uid"'
  shows "the snapshot is protected" refuses "is protected" vdi delete vm -s monday -f
  [ -z "$secure" ] || shows "the tenant ends its own protection" as acme eval 'refuses "is protected" vdi delete acme.db -s own -f &&
    on 1 vdi set acme.db:own protected=false'
  shows "the VDI that was restored in place is right" all_equal online repaired
  shows "its archive gets only the changes" eval 'write_to repaired &&
    on 1 backup run "$NODE_DIRS/archive" repaired --json | jq -e "map([.backups, .full]) == [[2, false]]"'
  shows "and restores them" eval 'on 1 backup restore "$NODE_DIRS/archive" repaired again && is 1 again "$expected/repaired"'
  shows "a repeated rollback adds nothing to the trash" eval 'items=$(trash_of reset) && roll_back && [ "$(trash_of reset)" = "$items" ]'
  shows "a VDI with a member's former name joins the set" eval 'new_vdi member && on 1 vdi set member | grep -x mirror=shop'
  shows "the standby gets both" eval 'pull && is $standby member "$expected/member" && is $standby renamed "$expected/renamed"'
  shows "both sites keep the emptied set" eval 'set_is_ok 1 emptied && set_is_ok $standby emptied && is $standby last "$row/last"'
}
