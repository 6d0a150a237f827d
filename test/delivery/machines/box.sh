#!/usr/bin/env bash
# Runs a command on the operator's computer, in a new box: namespaces with a bridge, and no link to the outside.
# All that is written in the box stays in memory, and all its processes end with the command.
set -euo pipefail

if [ "$1" != --inside ]; then
  cgroup=$(findmnt -nrt cgroup2 -o TARGET | sed -n 1p)$(sed -n 's/^0:://p' /proc/self/cgroup)/trivet-machines-$$
  mkdir -p "$cgroup" "$CACHE/box"
  trap 'echo 1 > "$cgroup/cgroup.kill"; until find "$cgroup" -depth -type d -delete 2> /dev/null; do sleep 0.2; done' EXIT
  (
    echo $BASHPID > "$cgroup/cgroup.procs"
    exec unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child bash "$0" --inside "$@"
  ) <&0 &
  wait $!
  exit
fi
shift

overlay() {
  local changes
  changes=$(mktemp -d -p "$CACHE/box")
  mkdir -p "$2" "$changes"/{upper,work}
  mount -t overlay overlay -o "lowerdir=$1,upperdir=$changes/upper,workdir=$changes/work" "$2"
}

mount -t tmpfs tmpfs "$CACHE/box"
overlay "$CACHE/node:$CACHE/debian" "$CACHE/box/top" && cd "$CACHE/box/top"
overlay "$CLONE" root/trivet
overlay "$CACHE/srv" srv
mkdir -p layers machines old root/work
mount --bind -o ro "$CACHE" layers
for directory in machines run dev; do mount -t tmpfs -o mode=755 tmpfs $directory; done
cp -a /dev/{null,zero,full,random,urandom,tty,fd,stdin,stdout,stderr} dev/
mkdir dev/pts && ln -s pts/ptmx dev/ptmx && mount -t devpts -o newinstance devpts dev/pts
mount -t proc proc proc && mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys && mount -t cgroup2 cgroup2 sys/fs/cgroup

pivot_root . old && cd /root/work
export PATH=/usr/local/bin:/usr/sbin:/usr/bin
hash -r && umount -l /old
hostname operator && systemd-machine-id-setup 2> /dev/null
install /root/trivet/test/delivery/machines/machine.sh /usr/local/bin/machine
ln -s /root/trivet/dist/cli/main.js /usr/bin/trivet
ip link set lo up
ip link add lan address 02:00:00:00:00:64 type bridge && ip address add 10.0.0.100/24 dev lan && ip link set lan up
env -i HOME=/root PATH="$PATH" LANG=C.UTF-8 "$@"
exit
