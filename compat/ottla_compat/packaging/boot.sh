#!/bin/sh
# boot.sh DIR CGROUP: runs systemd as PID 1 of new namespaces, with DIR as its root. See machine.py.
set -eu
root=$1
if [ $$ != 1 ]; then
  echo $$ >"$2/cgroup.procs"
  exec unshare --pid --fork --kill-child --mount --net --uts --ipc --cgroup sh "$0" "$root"
fi

mount --bind "$root" "$root"
cd "$root"
mkdir -p usr proc sys dev run tmp var/tmp old
for link in bin sbin lib lib64; do ln -s "usr/$link" "$link"; done
mount --bind -o ro /usr usr
mount --bind local usr/local
# The kernel's settings are read-only, so that systemd cannot change those of the host.
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom tty; do cp -a "/dev/$device" dev/; done
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ip link set lo up
pivot_root . old
umount --lazy /old
mount --make-rshared /

# The search path omits the host's units, so nothing starts but the units of the test.
exec setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio env -i container=ottla-test \
  SYSTEMD_UNIT_PATH=/etc/systemd/system:/run/systemd/transient:/usr/local/lib/systemd/system \
  /usr/lib/systemd/systemd --unit=multi-user.target
