# shellcheck shell=sh
# What `trivet deploy` does on a machine. It sends these functions to a root shell over ssh, and then calls them with `set -eu`.
# The calls arrive on standard input. An argument may be a secret, so pass it on only through the built-in `printf`.

umask 022
export LC_ALL=C PATH="$PATH:/usr/local/bin:/usr/sbin:/sbin"
home=/var/lib/trivet
releases=/opt/trivet
link=/usr/local/bin/trivet
lock_file=/run/trivet-deploy.lock
# Exists from the first changed file until the restart, so that the next run makes up for an interrupted one.
restart_due=/run/trivet-deploy.restart

# Prints the holder if the machine is locked. The lock ends with this shell, however the operator's command ends.
lock() {
  if flock -w 10 9; then echo "$$ $1" > $lock_file; else echo "locked $(cat $lock_file)"; fi
}

describe_system() {
  echo "machine=$(uname -m)"
  echo "libc=$(getconf GNU_LIBC_VERSION 2> /dev/null)"
  echo "missing=$(for program in systemctl useradd tar gzip npm; do command -v $program > /dev/null || printf '%s ' $program; done)"
  echo "addresses=$(grep -B1 '32 host LOCAL' /proc/net/fib_trie | sed -n 's/.*-- //p' | tr '\n' ' ')"
  echo "releases=$(ls $releases 2> /dev/null | tr '\n' ' ')"
  echo "release=$(readlink $link | sed -n "s|^$releases/\(.*\)/trivet\$|\1|p")"
  echo "releaseSpace=$(free_kibibytes $releases)"
  echo "keys=$(for key in "$home"/*/peer.key; do [ ! -e "$key" ] || printf '%s ' "$key"; done)"
  echo "restartDue=$([ ! -e $restart_due ] || echo yes)"
  echo "service=$(systemctl is-enabled trivet 2> /dev/null)"
  echo "backup=$(systemctl is-enabled trivet-backup.timer 2> /dev/null)"
  echo "lastBackup=$(systemctl is-failed trivet-backup 2> /dev/null)"
}

describe_data() {
  # The pattern matches only the public line of the key.
  [ ! -e "$1/peer.key" ] || echo "peer=$(sed -n '2{/^12D3KooW/p;}' "$1/peer.key")"
  for path in "$1"/log/*.wal "$1"/state-*; do [ ! -e "$path" ] || echo data=yes; done
  echo "dataSpace=$(free_kibibytes "$1")"
}

describe_service() { systemctl show trivet --property ActiveState,InvocationID; }

free_kibibytes() {
  path=$1
  until [ -e "$path" ]; do path=$(dirname "$path"); done
  df -k --output=avail "$path" | tail -n 1
}

read_file() { if [ -e "$1" ]; then base64 < "$1"; else echo -; fi; }

# write_file PATH BASE64: atomic and durable. The files of the service are private, and units are not.
write_file() {
  write_draft "$1" "$2"
  mv -fT "$1.draft" "$1"
  sync "$(dirname "$1")"
}

write_draft() {
  rm -f "$1.draft"
  case $1 in
    /etc/systemd/*) printf %s "$2" | base64 -d > "$1.draft" ;;
    *)
      (umask 077 && set -C && printf %s "$2" | base64 -d > "$1.draft")
      chown -h trivet: "$1.draft"
      ;;
  esac
  sync "$1.draft"
}

# write_key DIRECTORY BASE64: `ln` fails rather than replace a key.
write_key() {
  make_directory "$1"
  write_draft "$1/peer.key" "$2"
  ln "$1/peer.key.draft" "$1/peer.key"
  rm "$1/peer.key.draft"
  sync "$1" "$(dirname "$1")"
}

# write_certificate CERT KEY, in base64: writes both before it replaces either, so that a full disk leaves a pair.
write_certificate() {
  write_draft $home/tls.crt "$1"
  write_draft $home/tls.key "$2"
  mv -fT $home/tls.key.draft $home/tls.key
  mv -fT $home/tls.crt.draft $home/tls.crt
  sync $home
}

keep_copy() { cp -p --backup=numbered "$1" "$1.edited"; }

# set_variable NAME [VALUE]: without a value, removes the variable. All other lines stay.
set_variable() {
  others=
  [ ! -e $home/trivet.env ] || others=$(sed "/^[[:space:]]*$1[[:space:]]*=/d" $home/trivet.env)
  write_file $home/trivet.env "$(
    {
      [ -z "$others" ] || printf '%s\n' "$others"
      [ $# = 1 ] || printf '%s=%s\n' "$1" "$2"
    } | base64
  )"
}

make_directory() {
  mkdir -p "$1"
  chmod 700 "$1"
  chown -h trivet: "$1"
}

make_user() {
  id trivet > /dev/null 2>&1 || useradd --system --user-group --home-dir $home --shell /usr/sbin/nologin trivet
  make_directory $home
}

# Prints the path for an upload. Each has a directory of its own, because an interrupted upload may still be writing.
begin_upload() {
  mkdir -p $releases
  rm -rf $releases/.upload-*
  echo "$(mktemp -d $releases/.upload-XXXXXX)/trivet.tgz"
}

# unpack UPLOAD RELEASE: the release gets its name only when it is complete and runs here.
unpack() {
  upload=$(dirname "$1")
  trap 'rm -rf "$upload"' EXIT
  tar -xzf "$1" -C "$upload" --no-same-owner
  chmod -R u=rwX,go=rX "$upload/trivet"
  "$upload/trivet/trivet" --version
  sync -f "$upload"
  mv -T "$upload/trivet" "$releases/$2"
  # Under SELinux, a moved file keeps the label of the place where it was made.
  if command -v restorecon > /dev/null; then restorecon -R "$releases/$2"; fi
}

install_with_npm() {
  upload=$(dirname "$1")
  trap 'rm -rf "$upload"' EXIT
  npm install --global "$1"
}

begin_restart() { touch $restart_due; }

# Switches to a release. Keeps the one before it, from which the node may still run, and removes the others.
use_release() {
  previous=$(readlink $link || :)
  mkdir -p "$(dirname $link)"
  ln -sfT "$releases/$1/trivet" $link.draft
  mv -fT $link.draft $link
  for release in "$releases"/*; do
    case $release/trivet in "$previous" | "$releases/$1/trivet") continue ;; esac
    [ -e "$release/release.json" ] || continue
    mv -T "$release" $releases/.upload-old
    rm -r $releases/.upload-old
  done
}

restart() {
  systemctl daemon-reload
  systemctl enable --quiet trivet
  systemctl reset-failed trivet 2> /dev/null || :
  systemctl restart trivet
  rm $restart_due
}

reload() { systemctl reload trivet; }

# The first backup shows that the token, the CA and the addresses work.
start_backups() {
  systemctl daemon-reload
  systemctl start trivet-backup || { show_log trivet-backup && false; }
  systemctl enable --quiet --now trivet-backup.timer
}

show_log() { journalctl --unit "$1" --lines 15 --output cat --no-pager; }

# run_javascript BASE64 ARGUMENT: uses the release's Node. After an install with npm, the machine has its own.
run_javascript() {
  node=$(dirname "$(readlink -f $link)")/node
  [ -f "$node" ] || node=node
  printf %s "$1" | base64 -d | "$node" --no-warnings --input-type=module - "$2"
}
