# shellcheck shell=bash
dev
head -c 32 /dev/urandom | base64 >new.key
chmod 600 new.key
fails 'sheep vdi read'
