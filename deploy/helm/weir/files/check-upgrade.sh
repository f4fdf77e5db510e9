#!/bin/bash
# Tries an upgrade before Helm changes the cluster. templates/upgrade-check.yaml supplies the variables.
#
# Usage: check-upgrade.sh cluster
#        check-upgrade.sh node ARGUMENTS_OF_START_SH...
set -eu

refuse() {
  echo "weir: the upgrade is refused, and the cluster has not changed: $*" >&2
  exit 2
}

# Connects to a server as a user, with further client properties, and prints the error if there is one.
connect() {
  weir topic list --bootstrap-server "$1" --command-config <(
    sed "s/admin/$2/" "$WEIR_COMMAND_CONFIG"
    printf '%s\n' "${@:3}"
  ) 2>&1 >/dev/null || true
}

# The running nodes must accept the new credentials. A NetworkPolicy may hide them, which is no refusal.
check_credentials() {
  local user error
  for user in $USERS; do
    error=$(connect "$WEIR_BOOTSTRAP_SERVER" "$user")
    case $user:$error in
      node:*SASL_AUTHENTICATION_FAILED*) refuse "sasl.existingSecret: the cluster rejects node-password; restore the earlier one" ;;
      admin:*SASL_AUTHENTICATION_FAILED*) refuse "sasl.existingSecret: the cluster rejects admin-password; run \`weir user set admin\` first" ;;
      *UnknownIssuer* | *BadSignature*)
        [ -z "$INSTALLED_CA" ] || refuse "tls.existingSecret: new nodes would not trust the running ones; keep their CA in ca.crt until the next upgrade"
        ;;
    esac
  done
}

check_cluster() {
  local output highest voters
  # A value that is reused can claim a drain that never happened.
  if [ -n "$FIRST_REMOVED_BROKER" ]; then
    output=$(weir cluster partitions --format json) ||
      refuse "replicas: this pod cannot check that the brokers are drained; check that yourself, and add --no-hooks"
    highest=$(sed -n '/"replicas": \[/,/]/p' <<<"$output" | grep -o '[0-9][0-9]*' | sort -n | tail -n 1)
    [ "${highest:-0}" -lt "$FIRST_REMOVED_BROKER" ] ||
      refuse "replicas: broker $highest still has replicas; run \`weir cluster balance --without $highest --execute\` first"
  fi
  nc -z -w 5 "${WEIR_BOOTSTRAP_SERVER%:*}" 9092 2>/dev/null || return 0
  check_credentials
  if [ "$ROLLS_QUORUM" = true ] && output=$(weir cluster controllers); then
    voters=$(awk '$3 == "leader" || $3 == "follower" { count++ } END { print count + 0 }' <<<"$output")
    [ "$voters" -ge 3 ] ||
      refuse "controllers: a quorum of $voters stops when one voter restarts; run \`weir cluster add-controller\` for the others first"
  fi
}

# This container resolves the name of every pod to itself.
check_certificate() {
  local host ca error
  for host in $POD_HOSTS; do
    for ca in /etc/weir/tls/ca.crt $INSTALLED_CA; do
      error=$(connect "$host:9093" node "ssl.ca.location=$ca" "ssl.endpoint.identification.algorithm=$HOST_VERIFICATION")
      case $error in
        *"peer certificate"* | *"TLS:"* | *"fatal alert"*)
          echo "$error" >&2
          refuse "tls.existingSecret: other nodes could not connect to $host. The certificate must name that host, fit the" \
            "ssl settings, and have its CA in both the installed and the new ca.crt"
          ;;
      esac
    done
  done
}

# The node has an empty volume and no controller, so it gets no further than its registration.
check_node() {
  local node successes=0
  /bin/sh /etc/weir/config/start.sh "$@" &
  node=$!
  while [ "$successes" -lt 3 ]; do
    sleep 1
    kill -0 "$node" 2>/dev/null ||
      refuse "a node does not start with the new settings, image and resources; correct the error above"
    if wget -q -Y off -O /dev/null http://127.0.0.1:9404/livez 2>/dev/null && nc -z 127.0.0.1 9093 2>/dev/null; then
      successes=$((successes + 1))
    fi
  done
  [ ! -d /etc/weir/tls ] || check_certificate
}

"check_$1" "${@:2}"
