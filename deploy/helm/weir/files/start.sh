#!/bin/sh
# Starts the node of one pod. The pod's ordinal is the node id, and decides the node's roles.
# The StatefulSet supplies the variables, and further flags of `weir serve` as arguments.
set -eu

: "${POD_NAME:?}" "${POD_IP:?}" "${POD_DOMAIN:?}" "${CONTROLLERS:?}"

refuse() {
  echo "weir: $*" >&2
  exit 2
}

# The name of the log directory records the size of the quorum. Volumes outlive their release, and
# a later release with another size would leave the voters without a majority.
volume=/var/lib/kafka/data
log_dir=$volume/quorum-of-$CONTROLLERS
for entry in "$volume"/*; do
  case $entry in
    "$log_dir" | "$volume/lost+found" | "$volume/*") ;;
    "$volume"/quorum-of-*)
      refuse "the volume of $POD_NAME belongs to a cluster with controllers=${entry##*-}, but this" \
        "release has controllers=$CONTROLLERS; restore the earlier values of replicas and controllers"
      ;;
    *)
      [ -d "$log_dir" ] ||
        refuse "the volume of $POD_NAME holds $entry, which this chart did not create; use an empty volume"
      ;;
  esac
done

# The passwords are substituted into quoted JAAS options, where these characters change the meaning.
for file in /etc/weir/sasl/*-password; do
  [ -e "$file" ] || continue
  # The period keeps the shell from removing a final line break.
  password=$(cat "$file" && echo .)
  case $password in
    . | *[\"\\]* | *[[:cntrl:]]*)
      refuse "${file##*/} in the SASL Secret is empty, or contains a double quote, a backslash or" \
        "a control character such as a final line break; store a password without them"
      ;;
  esac
done

# The chart cannot check a rollback, a new installation on kept volumes, or `helm template`.
# The volume therefore records the protections under which it was used.
for protection in tls sasl; do
  marker=$volume/.requires-$protection
  if [ -d "/etc/weir/$protection" ]; then
    # A node must start on a full volume too.
    [ -e "$marker" ] || touch "$marker" || true
  elif [ -e "$marker" ]; then
    case ${CONFIRMED_REMOVALS-} in
      *"$protection"*) rm "$marker" ;;
      *)
        refuse "the volume of $POD_NAME belongs to a cluster with $protection.existingSecret; roll back to a revision" \
          "with that value, restore it, or add $protection.existingSecret@N to confirmChanges, where N is the release's next revision (1 for helm template)"
        ;;
    esac
  fi
done

case $POD_IP in
  *:*) any='[::]' ;;
  *) any=0.0.0.0 ;;
esac
id=${POD_NAME##*-}
host=$POD_NAME.$POD_DOMAIN
roles=broker
listeners=CLIENT://$any:9092,INTERNAL://$any:9094
advertised=CLIENT://$host:9092,INTERNAL://$host:9094
if [ "$id" -lt "$CONTROLLERS" ]; then
  roles=broker,controller
  listeners=$listeners,CONTROLLER://$any:9093
  advertised=$advertised,CONTROLLER://$host:9093
fi
if [ -n "${EXTERNAL_HOST-}" ]; then
  case $EXTERNAL_HOST in
    *:*) EXTERNAL_HOST=[$EXTERNAL_HOST] ;;
  esac
  listeners=$listeners,EXTERNAL://$any:9095
  advertised=$advertised,EXTERNAL://$EXTERNAL_HOST:${EXTERNAL_PORT:-$((EXTERNAL_FIRST_PORT + id))}
fi
# The init container leaves the label of the pod's node here.
if [ -d /etc/weir/rack ]; then
  rack=$(cat /etc/weir/rack/name)
  set -- --broker.rack "$rack" "$@"
fi
# With ACLs, the image's default for port 9404 serves only the probes to other hosts.
[ -n "${METRICS_ARE_PRIVATE-}" ] || set -- --weir.metrics.listen "$any:9404" "$@"

exec weir serve --from-env --image /etc/weir/config/server.properties \
  --node.id "$id" --process.roles "$roles" --log.dirs "$log_dir" \
  --listeners "$listeners" --advertised.listeners "$advertised" "$@"
