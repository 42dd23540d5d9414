# shellcheck shell=bash disable=SC2016,SC2154 # the code of a rule is evaluated later
# shellcheck source=/dev/null
. "$lib_dir/lib-archives.sh"
a=10.1.0.1 b=10.2.0.1
for host in $a $b; do open_cluster "$host"; done
at() { export SHEEP_ADDRESS=$1; }
# round SITE stands in for that site's service.
round() { if [ "$1" = $a ]; then sheep mirror run sheep://$b -a $a; else sheep mirror run sheep://$a -a $b; fi; }
move_back() {
  round $a && round $a && sheep mirror demote shop -a $b && round $a && sheep mirror promote shop -a $a && round $b && round $b
}
at $a
for name in vm vm-data; do sheep vdi create $name 20G && head -c 8M /dev/urandom | sheep vdi write $name; done
before 'sheep mirror status' 'round $b'
before 'sheep mirror keep' 'at $b'
before 'sheep mirror history' 'head -c 1M /dev/urandom | sheep vdi write vm -a $a && round $b'
before 'sheep mirror demote' 'at $a'
before 'sheep mirror promote shop --wait' 'at $b && round $b'
before 'sheep mirror promote shop --force' move_back
before 'sheep mirror yield' 'at $a; round $a; round $b; true'
before 'sheep mirror end' 'at $b && round $a'
