# shellcheck shell=bash disable=SC2016,SC2154 # the code of a rule is evaluated later
# shellcheck source=/dev/null
. "$lib_dir/lib-archives.sh"
mkdir -p /mnt/backup && mkdir -m 700 /mnt/backup/sheep
for host in 127.0.0.1 10.1.0.1; do open_cluster $host; done
write() { head -c "$2" /dev/urandom | sheep vdi write "$1"; }
for name in vm db db-log; do sheep vdi create $name 20G && write $name 8M; done
sheep cluster set scrub-speed 20M
sheep backup run /mnt/backup/sheep
sleep 1 && write vm 2M && sheep backup run /mnt/backup/sheep
instead 'sheep backup restore /mnt/backup/sheep vm vm-restored' 'sheep backup restore /mnt/backup/sheep vm vm-restored'
instead 'sheep backup restore /mnt/backup/sheep db db-log --in-place' '$page_command -f'
before 'sheep backup restore /mnt/backup/sheep --all --dry-run' 'export SHEEP_ADDRESS=10.1.0.1'

attacked() {
  unset SHEEP_ADDRESS
  sheep vdi set db snapshots='24 hourly' && wait_until 120 eval 'sheep vdi history db | grep auto-' && write db 48M
}
before 'sheep vdi set db' '[ -e attacked ] || { touch attacked && attacked; }'
