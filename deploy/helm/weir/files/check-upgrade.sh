#!/bin/sh
# Tries an upgrade's image and configuration before Helm changes the cluster. The arguments are those of start.sh.
set -eu

refuse() {
  echo "weir: the upgrade is refused, and the cluster has not changed: $*" >&2
  exit 2
}

# A value that is reused can claim a drain that never happened.
if [ -n "$FIRST_REMOVED_BROKER" ]; then
  partitions=$(weir cluster partitions --format json) ||
    refuse "replicas: this pod cannot check that the brokers are drained; check that yourself, and add --no-hooks"
  highest=$(echo "$partitions" | sed -n '/"replicas": \[/,/]/p' | grep -o '[0-9][0-9]*' | sort -n | tail -n 1)
  [ "${highest:-0}" -lt "$FIRST_REMOVED_BROKER" ] ||
    refuse "replicas: broker $highest still has replicas; run \`weir cluster balance --without $highest --execute\` first"
fi

# The node has an empty volume and no controller, so it gets no further than its registration.
/bin/sh /etc/weir/config/start.sh "$@" &
node=$!
successes=0
while [ "$successes" -lt 3 ]; do
  sleep 1
  kill -0 "$node" 2>/dev/null ||
    refuse "a node does not start with the new settings, image and resources; correct the error above"
  if wget -q -Y off -O /dev/null http://127.0.0.1:9404/livez 2>/dev/null; then
    successes=$((successes + 1))
  fi
done
