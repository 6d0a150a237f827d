#!/bin/bash
# Fakes the tools of docs/deploying.md that need three machines. It acts as the tool whose name it is called by.
# A machine is a directory in $MACHINES that is named after its address. A service is a process whose id is
# stored in that directory.
set -euo pipefail

# Maps the absolute paths of a machine into its directory.
there() { sed "s#/\(var/lib\|etc/systemd\|tmp\)/#$MACHINES/$1/\1/#g"; }

prepare() { mkdir -p "$MACHINES/$1"/{var/lib,etc/systemd/system,tmp}; }

unit() { sed -n "s/^$1=//p" "$MACHINE/etc/systemd/system/trivet.service" | there "$(basename "$MACHINE")"; }

start() {
  cd "$(unit WorkingDirectory)"
  # A service inherits no environment variables from the operator's shell.
  unset TRIVET_ENDPOINTS TRIVET_CA TRIVET_TOKEN
  set -a
  eval "$(unit Environment)"
  source "$(unit EnvironmentFile)"
  set +a
  # Enables client threads, as on a machine with more cores.
  $(unit ExecStart) --threads "${TRIVET_TEST_THREADS:-2}" > "$MACHINE/output" 2>&1 < /dev/null &
  echo $! > "$MACHINE/pid"
}

stop() {
  [ -e "$MACHINE/pid" ] || return 0
  kill -s "$1" "$(cat "$MACHINE/pid")"
  while kill -0 "$(cat "$MACHINE/pid")" 2> /dev/null; do sleep 0.1; done
  rm "$MACHINE/pid"
}

case "$(basename "$0") ${1:-}" in
  ssh\ *)
    host=${1#root@}
    shift
    prepare "$host"
    MACHINE="$MACHINES/$host" exec bash -c "$(printf '%s' "$*" | there "$host")"
    ;;
  scp\ *)
    target=${!#}
    host=${target%%:*}
    host=${host#root@}
    prepare "$host"
    [ "$1" != -pr ] || shift
    cp -pr "${@:1:$#-1}" "$(printf '%s' "${target#*:}" | there "$host")"
    ;;
  'npm pack') touch trivet-0.6.0.tgz ;;
  'npm install') [ -e "${!#}" ] ;;
  'systemctl start') start ;;
  'systemctl restart') stop TERM && start ;;
  'systemctl kill') stop KILL ;;
  'systemctl disable') [ "$2" != --now ] || stop TERM ;;
  'systemctl enable') [ "$2 ${3:-}" != '--now trivet' ] || start ;;
  'useradd --system' | 'ufw allow' | 'chown -R') ;;
  'trivet init') exec node "$PROGRAM" "$@" --http-port "$HTTP_PORT" --p2p-port "$P2P_PORT" ;;
  trivet\ *) exec node "$PROGRAM" "$@" ;;
  *) echo "nothing stands for: $(basename "$0") $*" >&2 && exit 1 ;;
esac
