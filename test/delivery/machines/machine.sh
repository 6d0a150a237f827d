#!/usr/bin/env bash
# The command `machine` in the box. Machine N has the address 10.0.0.N, and runs Debian with systemd and sshd.
#
#   machine cloud N...     makes and boots machines without Node, on which only the user admin may log in
#   machine classic N...   the same with Node, npm and a login as root
#   machine cut N...       kills all their processes
#   machine boot N...      powers them on, and waits for sshd
#   machine scrap N...     cuts them, and drops their disks
#   machine on N COMMAND   runs a command as root, without ssh
set -eu
[ -d /machines ] && [ "$(hostname)" = operator ] || { echo 'Run this only in the box.' >&2 && exit 2; }

make_disk() {
  mkdir "$disk" "$disk.upper" "$disk.work"
  mount -t overlay overlay -o "lowerdir=$1,upperdir=$disk.upper,workdir=$disk.work" "$disk"
  systemd-id128 new > "$disk/etc/machine-id"
  printf '127.0.0.1 localhost\n127.0.1.1 m%s\n' "$n" > "$disk/etc/hosts"
  printf '[Match]\nName=host0\n[Network]\nAddress=10.0.0.%s/24\nLinkLocalAddressing=no\n' "$n" > "$disk/etc/systemd/network/10-lan.network"
}

# To save minutes, npm links to what build.sh has installed from the same package. Remove this file to get the real npm.
add_quick_npm() {
  install /dev/stdin "$disk/usr/local/sbin/npm" << 'END'
#!/bin/sh
for package in /srv/*.tgz; do
  cmp -s "$package" "$3" && exec ln -sf "${package%.tgz}/bin/trivet" /usr/local/bin/trivet
done
exec /usr/local/bin/npm "$@"
END
}

boot() {
  until [ ! -e "$cgroup" ] || find "$cgroup" -depth -type d -delete; do sleep 0.2; done
  mkdir "$cgroup"
  ip link delete "vb-m$n" 2> /dev/null || :
  local packages=()
  [ ! -e "$disk/usr/local/bin/node" ] || packages=(--bind /srv)
  (
    echo $BASHPID > "$cgroup/cgroup.procs"
    exec setsid systemd-nspawn --boot --directory "$disk" --machine "m$n" --network-bridge lan "${packages[@]}" \
      --register no --keep-unit --resolv-conf off --timezone off --link-journal no --console read-only
  ) < /dev/null >> "$disk.console" 2>&1 &
}

verb=$1
shift
[ "$verb" != on ] || exec nsenter --all --target "$(head -n 1 "/sys/fs/cgroup/m$1/payload/init.scope/cgroup.procs")" sh -c "${*:2}"
for n; do
  disk=/machines/$n cgroup=/sys/fs/cgroup/m$n
  case $verb in
    cloud) make_disk /layers/debian && echo PermitRootLogin no > "$disk/etc/ssh/sshd_config.d/cloud.conf" && boot ;;
    classic) make_disk /layers/node:/layers/debian && add_quick_npm && boot ;;
    boot) boot ;;
    cut) echo 1 > "$cgroup/cgroup.kill" && while grep -q 'populated 1' "$cgroup/cgroup.events"; do sleep 0.1; done ;;
    scrap) machine cut "$n" && umount "$disk" && rm -rf "$disk" "$disk".* ;;
  esac
done
case $verb in cut | scrap) exit ;; esac
for n; do timeout 120 sh -c "until ssh -n admin@10.0.0.$n true 2> /dev/null; do sleep 0.5; done"; done
