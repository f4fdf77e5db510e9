# shellcheck shell=bash
# The shared part of the scripts that accept the flags of Kafka's tools and run `weir`.
# A script sets `instead` to the weir command that its refusals name, and then sources this file.
# No long text goes into a here-string, for which bash would need a writable /tmp.

set -uo pipefail
export LC_ALL=C

# Every user can read a script's arguments, and bash cannot change them. A script that has a
# NAME=VALUE argument therefore starts again, with the original in its environment.
listed=() originals=() passed=()
for argument; do
  variable=WEIR_TOOL_ARGUMENT_${#listed[@]}
  originals+=("${!variable-$argument}")
  if [[ ! -v $variable && $argument =~ ^(-[^=]*=[^=]*=|[^-=][^=]*=). ]]; then
    passed+=("$variable=$argument")
    argument="${BASH_REMATCH[1]}***"
  fi
  listed+=("$argument")
done
if ((${#passed[@]})); then
  export "${passed[@]}"
  exec "$BASH" -- "$0" "${listed[@]}"
fi
set -- "${originals[@]}"
unset listed originals passed argument variable "${!WEIR_TOOL_ARGUMENT_@}"

tool=${0##*/}
# The separator of the fields that `rows` prints. Unlike a tab, it preserves empty fields in `read`.
readonly FIELD=$'\037'
declare -A flag=()
given_names=()
given_values=()
client_file=
client_properties=
# Kafka's admin client retries for default.api.timeout.ms, and set-up jobs rely on that wait.
connect_wait_s=60

fail() {
  printf '%s: %s\n' "$tool" "$1" >&2
  exit 1
}

refuse() {
  fail "$1 is not supported by Weir's version of this tool; use \`${instead:?}\`"
}

# Prints the entry of the list $1 that the name $2 selects. Kafka's tools accept a unique prefix.
find_flag() {
  local entry matches=()
  for entry in $1; do
    [[ ${entry%[=:]} == "$2" ]] && matches=("$entry") && break
    [[ $entry == "$2"* ]] && matches+=("$entry")
  done
  ((${#matches[@]} == 1)) && REPLY=${matches[0]}
}

# parse_flags LIST ARGUMENTS... fills `flag` and `operands`. In LIST, `name=` requires a value and
# `name:` may have one. Operands are accepted only if `takes_operands` is set.
parse_flags() {
  local list=$1 name value
  shift
  operands=()
  while (($#)); do
    if [[ $1 != -?* ]]; then
      [[ -v takes_operands ]] || fail "an argument belongs to no flag; see --help"
      operands+=("$1")
      shift
      continue
    fi
    name=${1%%=*}
    name=${name#-}
    find_flag "$list help version" "${name#-}" || refuse "${1%%=*}"
    name=${REPLY%[=:]} value=
    if [[ $1 == *=* ]]; then
      [[ $REPLY == *[=:] ]] || fail "--$name takes no value"
      value=${1#*=}
    elif [[ $REPLY == *= || ($REPLY == *: && ${2--} != -*) ]]; then
      (($# > 1)) || fail "--$name needs a value"
      value=$2
      shift
    fi
    shift
    flag[$name]=$value
    given_names+=("$name")
    given_values+=("$value")
  done
  has version && exec weir version
  has help || return 0
  printf "Weir's version of %s runs \`%s\`. It accepts these flags:\n" "$tool" "$instead"
  for name in $list; do
    name=${name/=/ VALUE}
    printf '  --%s\n' "${name/:/ [VALUE]}"
  done
  exit 0
}

has() { [[ -v flag[$1] ]]; }

require() { has "$1" || fail "--$1 is required"; }

# Fills `values` with every value of the flags named, in the order given.
values_of() {
  local at
  values=()
  for at in "${!given_names[@]}"; do
    [[ " $* " == *" ${given_names[at]} "* ]] && values+=("${given_values[at]}")
  done
  return 0
}

# Sets `action` to the one flag among the arguments that was given.
select_action() {
  local name
  action=
  for name in "$@"; do
    has "$name" || continue
    [[ -z $action ]] || fail "--$action cannot be combined with --$name"
    action=$name
  done
  [[ -n $action ]] || fail "one of these flags is required: ${*/#/--}"
}

# Refuses every flag other than those named, the action, and the flags of the connection.
allow_only() {
  local name
  for name in "${given_names[@]}"; do
    [[ " $* $action bootstrap-server command-config " == *" $name "* ]] ||
      refuse "--$name with --$action"
  done
}

require_number() {
  [[ $2 =~ ^(0|[1-9][0-9]{0,14})$ ]] || fail "$1 must be a whole number that is not negative"
}

# Reads the files that these flags name, once, because a file may be a pipe.
read_client_file() {
  values_of "$@"
  ((${#values[@]})) || return 0
  ((${#values[@]} == 1)) || fail "only one client properties file may be given"
  [[ -r ${values[0]} && ! -d ${values[0]} ]] ||
    fail "cannot read the client properties file ${values[0]}"
  client_properties=$(<"${values[0]}")
  [[ -f ${values[0]} ]] && client_file=${values[0]}
  return 0
}

# Appends the NAME=VALUE pairs of these flags to the client properties.
add_client_properties() {
  local pair
  values_of "$@"
  for pair in "${values[@]}"; do
    [[ $pair == ?*=* ]] || fail "a client property must have the form NAME=VALUE"
    client_properties+=$'\n'${pair//\\/\\\\}
    client_file=
  done
}

# Sets REPLY to the last value of a client property that the script itself applies. The line is
# blanked, so that weir does not apply it again and the other lines keep their numbers.
take_property() {
  local line kept='' found=1 pattern="^[[:space:]]*${1//./\\.}[[:space:]]*[=:][[:space:]]*(.*)$"
  while IFS= read -r line; do
    if [[ ${line%$'\r'} =~ $pattern ]]; then
      REPLY=${BASH_REMATCH[1]} found=0 line='' client_file=''
    fi
    kept+=$line$'\n'
  done <<<"$client_properties"
  client_properties=${kept%$'\n'}
  return "$found"
}

# Takes the brokers from --bootstrap-server, and the client properties from the flags named.
connect() {
  has bootstrap-server || fail "--bootstrap-server HOST:PORT is required"
  servers=${flag[bootstrap-server]}
  read_client_file "$@"
  if take_property default.api.timeout.ms; then
    require_number default.api.timeout.ms "$REPLY"
    connect_wait_s=$((REPLY / 1000))
  fi
}

# Replaces this shell with weir, connected to the cluster. Secrets stay out of the process list.
exec_weir() {
  local command=(weir "${@:1:1}" "--bootstrap-server=$servers")
  if [[ -n $client_file ]]; then
    exec "${command[@]}" "--command-config=$client_file" "${@:2}"
  elif [[ -n $client_properties ]]; then
    exec "${command[@]}" --command-config <(printf '%s\n' "$client_properties") "${@:2}"
  fi
  exec "${command[@]}" "${@:2}"
}

# Runs weir and sets `output` and `errors`. It retries while no broker can be reached.
try_weir() {
  local deadline=$((SECONDS + connect_wait_s)) code both
  while true; do
    both=$({ errors=$(exec_weir "$@" 2>&1 >&3 <<<"${weir_input-}"); printf '\036%s\036%s' "$?" "$errors"; } 3>&1)
    { IFS= read -r -d $'\036' output && read -r -d $'\036' code && errors=$(cat); } < <(printf %s "$both")
    [[ $code != 0 && $errors == *"cannot reach "* ]] && ((SECONDS < deadline)) || return "$code"
    sleep 0.25
  done
}

# Sets `force` to weir's equivalent of the --force flag of Kafka's tools.
read_force() {
  force=()
  has force && force=(--yes)
  return 0
}

show_errors() { [[ -z $errors ]] || printf '%s\n' "${errors//add --yes/add --force}" >&2; }

# Like try_weir, but a failure ends the script.
must_weir() {
  try_weir "$@"
  local code=$?
  show_errors
  ((code == 0)) || exit 1
}

# Prints the named fields of each object in `output`, which holds weir's JSON for a table.
# A list becomes its items with commas, and null becomes the empty text.
rows() {
  printf %s "$output" | awk -v names="$*" '
    function text(json,    plain, at) {
      sub(/,$/, "", json)
      if (json == "null" || json == "[]") return ""
      if (json !~ /^"/) return json
      json = substr(json, 2, length(json) - 2)
      while (at = index(json, "\\")) {
        plain = plain substr(json, 1, at - 1)
        if (substr(json, at + 1, 1) ~ /[a-z]/) plain = plain "\\"
        plain = plain substr(json, at + 1, 1)
        json = substr(json, at + 2)
      }
      return plain json
    }
    /^    "/ {
      split($0, parts, "\"")
      name = parts[2]
      value = substr($0, length(name) + 9)
      row[name] = value == "[" ? "" : text(value)
    }
    /^      / { row[name] = row[name] (row[name] == "" ? "" : ",") text(substr($0, 7)) }
    /^  [}]/ {
      count = split(names, wanted, " ")
      for (at = 1; at <= count; at++) printf "%s%s", row[wanted[at]], (at < count ? "\037" : "\n")
    }'
}

# Prints the value of one row of `weir cluster describe --format json`, which `output` holds.
cluster_value() {
  rows name value | awk -F "$FIELD" -v name="$1" '$1 == name { print $2 }'
}
