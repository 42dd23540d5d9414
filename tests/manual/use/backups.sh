# shellcheck shell=bash disable=SC2016,SC2154 # the code of a rule is evaluated later
# shellcheck source=/dev/null
. "$lib_dir/lib-archives.sh"
mkdir -p /mnt/backup /mnt/usb /etc/sheepdog && mkdir -m 700 /mnt/usb/sheep
printf '127.0.0.1 office\n10.1.0.2 spare\n' >>/etc/hosts
for host in 127.0.0.1 10.1.0.1 10.1.0.2; do open_cluster $host; done
change() { sleep 1 && head -c 2M /dev/urandom | sheep vdi write vm "$@"; }
sheep vdi create vm 20G && head -c 16M /dev/urandom | sheep vdi write vm
sheep vdi create old-vm 1G && head -c 4M /dev/urandom | sheep vdi write old-vm
before "sheep backup run /mnt/backup/sheep 'v*'" change
before 'sheep backup run /mnt/backup/sheep vm --keep' change
before 'sheep vdi set scratch' 'sheep vdi create scratch 1G'
# The target has no users, and so takes no token.
instead SHEEP_TARGET_TOKEN_FILE 'sheep backup run sheep://10.1.0.1 vm'

# A shorter rule stands in for the days in which the spare's backups come to exceed the rule.
before 'sheep backup run /mnt/backup/sheep vm -a spare' 'sheep backup restore /mnt/backup/sheep vm -a spare && change -a spare'
instead 'sheep backup run /mnt/backup/sheep vm -a spare' '$page_command --keep "1 daily"'
ask='sheep backup restore /mnt/backup/sheep vm vm-restored' end='sheep backup delete /mnt/backup/sheep vm --cluster'
before "$ask" '[ -e ended ] || { sleep 1 && sheep backup run /mnt/backup/sheep vm; }'
instead "$ask" 'if [ -e ended ]; then $page_command; else ! $page_command; fi'
office() { sheep backup list /mnt/backup/sheep --json | grep -m1 '"cluster"' | cut -d '"' -f 4; }
instead "$end" 'touch ended && $end "$(office)" -f'
