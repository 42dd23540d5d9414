# The package under a true systemd, for tests/e2e/packaging/s49-systemd. It prints "SHOWN what" after each step.
set -ex
trap '[ $? = 0 ] || journalctl -n 20 --no-pager' EXIT
eventually() { for _ in $(seq 120); do if "$@"; then return; fi; sleep 1; done; false; }
property() { systemctl show --value -p "$2" "$1"; }
tried_often() { [ "$(property "$1" NRestarts)" -gt 6 ]; }
state_is() { [ "$(property "$1" ActiveState)" = "$2" ]; }

# A whole Debian loads these when a node asks who owns a socket. This one has no modprobe.
for module in inet_diag tcp_diag; do /srv/busybox insmod /srv/$module.ko; done

dpkg -i /srv/*.deb
sed -i 's/--listen 127.0.0.1/--listen 10.0.0.1/' /etc/sheepdog/sheep.conf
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

# As another user, the service has no way in but its token.
setpriv --reuid 65534 sheep vdi list 2>&1 | grep SHEEP_TOKEN
head -c 32 /dev/urandom | base64 >/srv/key
sheep vdi create vm2 4M --encrypt --key-file /srv/key
systemd-creds encrypt --name=sheep-key /srv/key /srv/vm2.cred
sheep access create host --role operator >/srv/token
echo SHEEP_TOKEN_FILE=/srv/token >>/etc/sheepdog/sheep.conf
echo 'vm2 vm2 -a 10.0.0.1 -t -k /tmp/vm2.sock' >/etc/sheepdog/nbdtab
mkdir /run/systemd/system/sheep-nbd@vm2.service.d
printf '[Service]\nUser=nobody\nLoadCredentialEncrypted=sheep-key:/srv/vm2.cred\n' >/run/systemd/system/sheep-nbd@vm2.service.d/key.conf
systemctl daemon-reload
systemctl start sheep-nbd@vm2
test -S /tmp/vm2.sock
systemctl stop sheep-nbd@vm2
sed -i /^SHEEP_TOKEN_FILE/d /etc/sheepdog/sheep.conf
echo "SHOWN a token and a key"

mkdir /srv/backup
echo BACKUP_TO=/srv/backup >/etc/sheepdog/backup.env
systemctl start sheep-backup
sheep backup list /srv/backup | grep vm2
rm /etc/sheepdog/{nbdtab,backup.env}
echo "SHOWN a backup"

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
