#!/bin/bash
# Fakes the tools of docs/deploying.md that need three machines. It acts as the tool whose name it is called by.
# A machine is a directory in $MACHINES that is named after its address. A service is a process whose id is
# stored in that directory.
set -euo pipefail

# Maps the absolute paths of a machine into its directory.
there() { sed -u "s#/\(var/lib/\|etc/systemd/\|tmp/snapshot\|opt/trivet$\|run/trivet\|usr/local/bin/trivet\)#$MACHINES/$1/\1#g"; }

prepare() { mkdir -p "$MACHINES/$1"/{var/lib,etc/systemd/system,tmp,run}; }

# An archive without Node and dependencies, because the service runs $PROGRAM.
pack() {
  mkdir -p "$MACHINES/archive/trivet" && cd "$MACHINES/archive"
  echo "{ \"id\": \"test\", \"version\": \"$(trivet --version)\", \"commandVersion\": $COMMAND_VERSION, \"arch\": \"$(node -p process.arch)\" }" > trivet/release.json
  echo '#!/bin/sh' > trivet/trivet && chmod +x trivet/trivet
  tar -czf ../archive.tar.gz trivet
}

unit() { sed -n "s/^$1=//p" "$MACHINE/etc/systemd/system/trivet.service" | there "$(basename "$MACHINE")"; }

start() {
  for name in $(unit StateDirectory); do mkdir -p "$MACHINE/var/lib/$name"; done
  cd "$(unit WorkingDirectory)"
  # A service inherits no environment variables from the operator's shell.
  unset TRIVET_ENDPOINTS TRIVET_CA TRIVET_TOKEN
  set -a
  eval "$(unit Environment)"
  source "$(unit EnvironmentFile)"
  set +a
  : > "$MACHINE/output"
  # Enables client threads, as on a machine with more cores.
  $(unit ExecStart) --threads "${TRIVET_TEST_THREADS:-2}" >> "$MACHINE/output" 2>&1 < /dev/null 9>&- &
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
    while [[ $1 == -* || $1 == *=* ]]; do shift; done
    host=${1#*@}
    shift
    prepare "$host"
    export MACHINE="$MACHINES/$host"
    # `trivet deploy` sends its commands to a shell's standard input.
    [[ $* != *"exec sh'" ]] || exec < <(there "$host")
    exec bash -c "$(printf '%s' "$*" | there "$host")"
    ;;
  'sudo -n') exec "${@:2}" ;;
  sudo\ *) exec "$@" ;;
  'npm pack') touch "trivet-$(trivet --version).tgz" && pack ;;
  'npm install') [ -e "${!#}" ] ;;
  'systemctl start') [ "$2" != trivet ] || start ;;
  'systemctl show') ! kill -0 "$(cat "$MACHINE/pid")" || printf 'ActiveState=active\nInvocationID=%s\nMainPID=%s\n' $(cat "$MACHINE"/{pid,pid}) ;;
  'systemctl reload') : > "$MACHINE/output" && kill -HUP "$(cat "$MACHINE/pid")" ;;
  'systemctl is-enabled' | 'systemctl is-active') [ ! -e "$MACHINE/etc/systemd/system/$2" ] || echo "${1#is-}" ;;
  'systemctl is-'* | 'systemctl daemon-reload' | 'systemctl reset-failed') ;;
  journalctl\ *) tail "$MACHINE/output" ;;
  'systemctl restart') stop TERM && start ;;
  'systemctl kill') stop KILL ;;
  'systemctl disable') [ "$2" != --now ] || stop TERM ;;
  'systemctl enable') [ "$2 ${3:-}" != '--now trivet' ] || start ;;
  'useradd --system' | 'chown -h' | sync\ *) ;;
  'trivet init') exec node "$PROGRAM" "$@" --http-port "$HTTP_PORT" --p2p-port "$P2P_PORT" ;;
  'trivet deploy') exec node "$PROGRAM" "$@" --package "$MACHINES/archive.tar.gz" ;;
  trivet\ *) exec node "$PROGRAM" "$@" ;;
  *) echo "nothing stands for: $(basename "$0") $*" >&2 && exit 1 ;;
esac
