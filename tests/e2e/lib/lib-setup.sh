# shellcheck shell=bash disable=SC2154 # lib-systemd.sh sets drives
# For the tests of `sheep setup`, beside lib-systemd.sh.

# host_state N: what a refused setup must leave as it was. A mounted drive changes by itself.
host_state() {
  at "$1" findmnt -no TARGET /var/lib/sheepdog || head -c 64M "${drives[$1/sdb]}" | cksum
  at "$1" 'cat /etc/fstab /etc/sheepdog/sheep.conf; systemctl is-enabled sheep; grep -so "\"uuid\": *\"[^\"]*" /var/lib/sheepdog/epoch/node.json; true'
}

# refuses N TEXT OPTION...: setup fails, says so in the file "said", and changes nothing.
refuses() {
  local before status
  before=$(host_state "$1")
  at "$1" sheep setup "${@:3}" >said 2>&1 </dev/null
  status=$?
  cat said
  [ $status != 0 ] && grep -q -- "$2" said && [ "$(host_state "$1")" = "$before" ]
}

# follow_advice N runs the first command in the last refusal.
follow_advice() { at "$1" "$(cut -d'`' -f2 said)"; }

new_token() { at "$1" sheep cluster token create --raw "${@:2}"; }
