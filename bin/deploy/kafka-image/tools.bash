# What the stand-ins for Kafka's tools share: their flags, and the wait for a broker.
set -euo pipefail
declare -A flags=()
# The arguments of `trialog` that select the cluster.
connection=()
# Each --config with its value.
configs=()
# The properties of a console tool's reader or formatter.
declare -A properties=()

usage_error() {
  printf '%s\n' "${0##*/}: $*. Trialog's stand-in for this tool takes:" "  $usage" 'For more, see `trialog --help`.' >&2
  exit 64
}

# joptsimple SWITCHES ARGUMENT...: reads the syntax of most of Kafka's tools into `words`, as --switch or --option=value.
# A flag has one dash or two. Other words are ignored, and so are the value of a switch and everything after `--`.
joptsimple() {
  local switches=" $1 --help " word name
  shift
  words=()
  while [[ $# -gt 0 && $1 != -- ]]; do
    word=$1
    shift
    [[ $word == -?* ]] || continue
    [[ $word == --* ]] || word=-$word
    name=${word%%=*}
    if [[ $switches == *" $name "* ]]; then
      word=$name
    elif [[ $word == --compression-codec= || $word == --compression-codec && ${1:--} == -* ]]; then
      # The only option whose value may be omitted.
      word=$name=gzip
    elif [[ $word == "$name" && $# -gt 0 ]]; then
      word=$name=$1
      shift
    fi
    words+=("$word")
  done
}

# argparse NAMES ARGUMENT...: reads the syntax of the other tools into `words`. It permits -xVALUE, and a unique prefix of
# a long flag or of the action, which comes first. NAMES lists the actions and the flags that take a value, then `/` and the switches.
argparse() {
  local names="$1 --help" word name matches
  shift
  words=()
  while [ $# -gt 0 ]; do
    word=$1
    shift
    if [[ $word == -[!-]?* && " ${names%/*} " == *" ${word:0:2} "* ]]; then
      name=${word:2}
      words+=("${word:0:2}" "${name#=}")
      continue
    fi
    if [[ $word == --?* || ${#words[@]} = 0 ]]; then
      matches=()
      for name in $names; do
        [[ $name != "${word%%=*}"* ]] || matches+=("$name")
      done
      [ ${#matches[@]} != 1 ] || word=${matches[0]}${word#"${word%%=*}"}
    fi
    words+=("$word")
  done
}

# parse SWITCHES OPTIONS ARGUMENT...: fills the variables above. OPTIONS lists the flags that take a value.
# A tool with --property lists the supported ones in property_names.
parse() {
  local switches=" $1 " options=" $2 --bootstrap-server --command-config "
  shift 2
  while [ $# -gt 0 ]; do
    [ "$1" != --help ] || { echo "usage: ${0##*/} $usage"; exit; }
    if [[ $switches == *" $1 "* ]]; then
      flags[$1]=true
      shift
      continue
    fi
    [[ $1 != --*=* ]] || set -- "${1%%=*}" "${1#*=}" "${@:2}"
    [[ $options == *" $1 "* ]] || usage_error "$1 is not supported"
    [ $# -ge 2 ] || usage_error "$1 needs a value"
    [[ $1 == --config || $1 == *-property ]] || ! has "$1" || usage_error "$1 is given twice"
    flags[$1]=$2
    case $1 in
      --bootstrap-server | -b | --command-config) connection+=("$1" "$2") ;;
      --broker-list) connection+=(--bootstrap-server "$2") ;;
      -c | --producer.config | --consumer.config) connection+=(--command-config "$2") ;;
      --command-property | --producer-property | --consumer-property) connection+=(--command-property "$2") ;;
      --property | --reader-property | --formatter-property)
        [[ " $property_names " == *" ${2%%=*} "* ]] || usage_error "the property ${2%%=*} is not supported"
        properties[${2%%=*}]=${2#*=}
        ;;
      --config) configs+=("$1" "$2") ;;
    esac
    shift 2
  done
  has --bootstrap-server || has -b || has --broker-list || usage_error "the bootstrap server is missing"
}

has() { [ -n "${flags[$1]+set}" ]; }

# is_on PROPERTY [DEFAULT]
is_on() { [[ ${properties[$1]:-${2:-}} == [Tt][Rr][Uu][Ee] ]]; }

# Kafka's tools retry for a minute, and Compose files rely on that to create topics while the broker starts.
await_broker() {
  local code error
  while true; do
    error=$(trialog topic list "${connection[@]}" 2>&1 >/dev/null) && return || code=$?
    [[ $code == 2 && $SECONDS -lt 60 ]] || { echo "$error" >&2; exit 1; }
    sleep 0.2
  done
}

# Prints the JSON of `trialog status`, which exits with 1 if it has found a problem.
cluster_status() { trialog status --json "${connection[@]}" || [ $? = 1 ]; }

# Prints "HOST:PORT (id: N)" for each unfenced broker. Its advertised address may work only outside the container.
live_brokers() {
  cluster_status | tr -d ' \n' | tr '{}' '\n\n' |
    sed -nE 's/^"id":([0-9]+),"is_broker":true,.*"address":"([^"]*)".*"state":"(up|unreachable)".*/\2 (id: \1)/p'
}
