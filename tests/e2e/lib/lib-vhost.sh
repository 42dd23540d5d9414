# Guests and sheep-nbd with --vhost-user and --direct.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with lib.sh

# vhost_serve SOCKET NAME[:SNAP] [flags]: like nbd_serve.
vhost_serve() {
  spawn sheep-nbd -a "$(addr 1),$(addr 2),$(addr 3)" --vhost-user "$1" "${@:3}" "$2" >>"$W/sheep-nbd.log" 2>&1
  wait_until 60 listens_on "$1" "$spawned"
}

# vhost_options SOCKET prints the options of QEMU that the manual gives.
vhost_options() {
  local again=reconnect=1
  [[ $(qemu-system-x86_64 -help) != *reconnect-ms* ]] || again=reconnect-ms=1000
  echo "-object memory-backend-memfd,id=mem,size=${MEM:-$guest_mib}M,share=on -machine memory-backend=mem" \
    "-chardev socket,id=disk0,path=$1,$again -device vhost-user-blk-pci,chardev=disk0"
}

# goes_on GUEST: it writes some more files.
goes_on() { wait_until 90 guest_past "$1" $(($(guest_rounds "$1") + 17)); }

# served_by PID SOCKET: the process has a connection that was made to the socket.
served_by() { ss -Hxp state established src "$2" | grep "pid=$1,"; }
