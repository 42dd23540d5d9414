# The package under a true systemd, for tests/s49-systemd. It prints "SHOWN what" after each step.
set -ex
trap '[ $? = 0 ] || journalctl -n 20 --no-pager' EXIT
eventually() { for _ in $(seq 120); do if "$@"; then return; fi; sleep 1; done; false; }
property() { systemctl show --value -p "$2" "$1"; }
tried_often() { [ "$(property "$1" NRestarts)" -gt 6 ]; }
state_is() { [ "$(property "$1" ActiveState)" = "$2" ]; }

dpkg -i /srv/*.deb
echo 'SHEEP_OPTIONS=--listen 10.0.0.1:7000' >>/etc/sheepdog/sheep.conf
systemctl enable --now --no-block sheep
eventually tried_often sheep
/srv/busybox ip addr add 10.0.0.1/32 dev lo
eventually state_is sheep active
echo "SHOWN a late address"

systemctl enable --now sheep-nbd@vm1 && exit 1 # the first try fails
sheep cluster format --copies 1 --pgs 16
sheep vdi create vm1 64M
eventually state_is sheep-nbd@vm1 active
test -S /run/sheep-nbd/vm1.sock
echo "SHOWN a late cluster"

node=$(property sheep MainPID) server=$(property sheep-nbd@vm1 MainPID)
dpkg -i /srv/*.deb
state_is sheep active
[ "$(property sheep MainPID)" != "$node" ]
[ "$(property sheep-nbd@vm1 MainPID)" = "$server" ]
echo "SHOWN an upgrade"

sheep cluster shutdown
eventually state_is sheep inactive
dpkg -i /srv/*.deb
state_is sheep inactive
echo "SHOWN a shutdown that lasts"

systemctl start sheep
dpkg --purge sheepdog
state_is sheep inactive
state_is sheep-nbd@vm1 inactive
[ -z "$(find /etc -name '*sheep*')" ]
echo "SHOWN a purge"
