#!/bin/sh
# Runs a command in the files of an image. It is started as process 1, with mounts and a host name of its own.
#
# Usage: container.sh ROOT PID_FILE HOST_NAME USER GROUP ro|rw [SOURCE TARGET ro|rw]... -- COMMAND...
set -eu
root=$1 pid_file=$2 host_name=$3 user=$4 group=$5 root_access=$6
shift 6

# This is still the machine's /proc, so it has the id by which the machine knows this process.
read -r pid _ </proc/self/stat

# Mounts a file or a folder below the root.
bind() {
    if [ -d "$1" ]; then mkdir -p "$root$2"; else touch "$root$2"; fi
    mount --bind -o "$3" "$1" "$root$2"
}

mount --bind "$root" "$root"
mount -t proc proc "$root/proc"
mount -t sysfs -o ro sysfs "$root/sys"
for device in null urandom; do
    bind "/dev/$device" "/dev/$device" rw
done
while [ "$1" != -- ]; do
    bind "$1" "$2" "$3"
    shift 3
done
shift
mount -o "remount,bind,$root_access" "$root"
echo "$host_name" >"$root/proc/sys/kernel/hostname"

echo "$pid" >"$pid_file"
# A change of the user clears the signal that ends a process with its parent.
exec chroot "$root" setpriv --reuid "$user" --regid "$group" --clear-groups --no-new-privs --pdeathsig KILL -- "$@"
