# shellcheck shell=bash disable=SC2154,SC2046,SC2034 # lib.sh sets variables; inside prints words
# Debian's Cinder and Glance with MariaDB and RabbitMQ, without Keystone. They listen on the loopback
# address of the client's host, so call net_up first.
project=0123456789abcdef0123456789abcdef
volume_api=http://127.0.0.1:8776/v3/$project
declare -A service_pid=()

here() { $(inside "$CLIENT") "$@"; }
port_open() { here ss -Hltn "sport = :$1" | grep -q .; }
os() { OS_CLIENT_CONFIG_FILE=$W/clouds.yaml XDG_CACHE_HOME=$W/cache here timeout 300 openstack --os-cloud test "$@"; }
cinder_client() { # for what the other lacks
  CINDERCLIENT_UUID_CACHE_DIR=$W/cache HOME=$W here timeout 300 cinder --os-auth-type noauth --os-user-id admin --os-project-id $project \
    --os-endpoint "$volume_api" --os-volume-api-version 3.60 "$@"
}

# cinder_get PATH FILTER: a jq filter on an answer. Waiting with the client would cost too much.
cinder_get() { here curl -fsS -H "X-Auth-Token: admin:$project" -H 'OpenStack-API-Version: volume 3.60' "$volume_api/$1" | jq -er "$2"; }

program=(env PYTHONDONTWRITEBYTECODE=1 "PYTHONPATH=$repo/integrations/cinder" /usr/bin/python3 -W ignore "$repo/integrations/cinder/tests/service.py")

# service NAME COMMAND...: starts it, with the log NAME.log.
service() { spawn $(inside "$CLIENT") "${@:2}" >>"$W/$1.log" 2>&1; service_pid[$1]=$spawned; }

# volume_service NAME: a cinder-volume on a host with this name.
volume_service() {
  printf '[DEFAULT]\nhost = %s\ncluster = both\n' "$1" >"$1.conf"
  TEST_HOST_NQN=nqn.2026-12.test:$1 service "$1" "${program[@]}" cinder-volume --config-file cinder.conf --config-file "$1.conf"
}

database_and_queue() {
  mkdir -p mariadb/cinder rabbit
  service mariadb mariadbd --no-defaults --user=root --datadir="$W/mariadb" --socket="$W/mariadb.sock" --skip-networking \
    --skip-grant-tables --innodb-flush-log-at-trx-commit=0 --innodb-log-file-size=8M --character-set-server=utf8mb3
  echo 'listeners.tcp.1 = 127.0.0.1:5672' >rabbit/rabbitmq.conf
  service epmd epmd -address 127.0.0.1
  service rabbit env HOME="$W/rabbit" RABBITMQ_{MNESIA,LOG}_BASE="$W/rabbit" RABBITMQ_LOGS=- RABBITMQ_NODENAME=rabbit@localhost \
    RABBITMQ_CONFIG_FILE="$W/rabbit/rabbitmq.conf" RABBITMQ_ENABLED_PLUGINS_FILE="$W/rabbit/plugins" \
    RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS='+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -start_epmd false -kernel inet_dist_use_interface {127,0,0,1}' \
    /usr/lib/rabbitmq/bin/rabbitmq-server
  wait_until 120 test -S mariadb.sock && wait_until 300 port_open 5672
}

glance_up() {
  cat >glance.conf <<CONF
[DEFAULT]
bind_host = 127.0.0.1
workers = 0
[database]
connection = sqlite:///$W/glance.sqlite
sqlite_synchronous = false
[glance_store]
stores = file
filesystem_store_datadir = $W/images
[paste_deploy]
config_file = $W/glance-paste.ini
CONF
  cat >glance-paste.ini <<'CONF'
[pipeline:glance-api]
pipeline = negotiation context root
[filter:negotiation]
paste.filter_factory = glance.api.middleware.version_negotiation:VersionNegotiationFilter.factory
[filter:context]
paste.filter_factory = glance.api.middleware.context:UnauthenticatedContextMiddleware.factory
[composite:root]
paste.composite_factory = glance.api:root_app_factory
/: versions
/v2: v2
[app:versions]
paste.app_factory = glance.api.versions:create_resource
[app:v2]
paste.app_factory = glance.api.v2.router:API.factory
CONF
  here "${program[@]}" glance-manage --config-file glance.conf db sync &&
    service glance "${program[@]}" glance-api --config-file glance.conf && wait_until 300 port_open 9292
}

# cinder_up: the API and the scheduler. Its input is the rest of cinder.conf.
cinder_up() {
  mkdir -p mounts locks
  cat >cinder.conf <<CONF
[DEFAULT]
my_ip = 127.0.0.1
osapi_volume_listen = 127.0.0.1
osapi_volume_workers = 1
transport_url = rabbit://guest:guest@127.0.0.1:5672/
auth_strategy = noauth
api_paste_config = $W/cinder-paste.ini
glance_api_servers = http://127.0.0.1:9292
verify_glance_signatures = disabled
state_path = $W
periodic_fuzzy_delay = 1
scheduler_driver_init_wait_time = 1
[database]
connection = mysql+pymysql://root@localhost/cinder?unix_socket=$W/mariadb.sock
[coordination]
backend_url = file://$W/locks
[oslo_concurrency]
lock_path = $W/locks
$(cat)
CONF
  cat >cinder-paste.ini <<'CONF'
[composite:osapi_volume]
use = call:cinder.api:root_app_factory
/: versions
/v3: api
[app:versions]
paste.app_factory = cinder.api.versions:Versions.factory
[pipeline:api]
pipeline = request_id faults noauth v3
[filter:request_id]
paste.filter_factory = cinder.api.middleware.request_id:RequestId.factory
[filter:faults]
paste.filter_factory = cinder.api.middleware.fault:FaultWrapper.factory
[filter:noauth]
paste.filter_factory = cinder.api.middleware.auth:NoAuthMiddleware.factory
[app:v3]
paste.app_factory = cinder.api.v3.router:APIRouter.factory
CONF
  cat >clouds.yaml <<CONF
clouds:
  test:
    auth_type: admin_token
    auth: {token: "admin:$project", endpoint: "$volume_api"}
    block_storage_endpoint_override: $volume_api
    image_endpoint_override: http://127.0.0.1:9292
    volume_api_version: "3.60"
CONF
  here "${program[@]}" cinder-manage --config-file cinder.conf db sync || return
  service api "${program[@]}" cinder-api --config-file cinder.conf
  service scheduler "${program[@]}" cinder-scheduler --config-file cinder.conf
  wait_until 300 port_open 8776
}

# story_cleanup: what a copy that failed has left.
story_cleanup() {
  local mount device
  for device in $(losetup -ln -O NAME,BACK-FILE | awk -v w="$W/mounts/" 'index($2, w) == 1 { print $1 }'); do losetup -d "$device"; done
  for mount in $(findmnt -rn -o TARGET | grep -F "$W/mounts/"); do umount -l "$mount"; done
}
