# shellcheck shell=bash
# need_prometheus unpacks Debian's package, because installing it would start a server. It downloads
# into the current directory.
need_prometheus() {
  PATH=$PATH:$RIG/prometheus/usr/bin
  command -v prometheus && command -v promtool && return
  apt-get -qq download prometheus || { apt-get -qq update && apt-get -qq download prometheus; } || return
  dpkg-deb -x prometheus_*.deb "$RIG/prometheus"
}
