# A tenant's writer of 4 KiB that flushes each write: alone, and beside another tenant that writes
# 4 KiB at depth 32 to one VDI, and to eight.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with scripts/bench

# crowd VDIS: the tenant acme writes to so many VDIs.
crowd() {
  local i jobs=()
  for ((i = 1; i <= $1; i++)); do jobs+=(--name="vm$i" --uri="nbd+unix:///acme.vm$i?socket=$W/acme.vm$i.sock"); done
  timeout 1800 fio --output-format=json --output="$W/crowd.json" --ioengine=nbd --group_reporting --thread --randrepeat=0 \
    --rw=randwrite --bs=4k --iodepth=32 --time_based --runtime=$((seconds + 2)) "${jobs[@]}" >&2
}

# tenant_volume TENANT NAME: a VDI that sheep-nbd serves with the tenant's token.
tenant_volume() {
  must "create $1.$2" on 1 vdi create "$1.$2" 64M
  SHEEP_TOKEN_FILE=$W/$1.token spawn sheep-nbd -a "$(addr 1)" -t -k "$W/$1.$2.sock" "$1.$2" 2>>"$W/$1.log"
  must "sheep-nbd listens" wait_until 30 test -S "$W/$1.$2.sock"
}

tenant_with_user() { on 1 tenant create "$1" && on 1 access create "$1" --tenant "$1" >"$W/$1.token"; }

scenario_tenants() {
  local turn name count rate=()
  local small=(--ioengine=nbd --uri="nbd+unix:///bolt.db?socket=$W/bolt.db.sock" --rw=randwrite --bs=4k --fsync=1 --time_based --runtime="$seconds")
  secure_up 3
  for name in acme bolt; do must "tenant $name" tenant_with_user "$name"; done
  tenant_volume bolt db
  for name in vm{1..8}; do tenant_volume acme "$name"; done
  must "the first writes" crowd 8
  note crowd-of-8-alone "$(fio_rate crowd)"
  must "write alone" fio_job small "${small[@]}"
  note writes-per-second-alone "$(fio_rate small)"
  for ((turn = 0; turn < turns; turn++)); do
    for count in 1 8; do
      spawn crowd "$count"
      sleep 1
      must "write beside $count" fio_job small "${small[@]}"
      must "the other tenant" wait "$spawned"
      rate[count]=$(fio_rate small)
      note "writes-per-second-beside-$count" "${rate[count]}"
      note "crowd-of-$count" "$(fio_rate crowd)"
    done
    note beside-8-to-beside-1 "$(ratio "${rate[8]}" "${rate[1]}")"
  done
}
