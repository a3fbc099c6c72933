#!/usr/bin/env bash
# Boots a copy-on-write view of this machine's /usr and /etc, and runs install.sh there on package $1.
# Run it in a mount namespace of its own, from the root of the repository.
set -euo pipefail
scratch=$(mktemp -d)
mount -t tmpfs tmpfs "$scratch"
trap 'umount --lazy "$scratch"; rmdir "$scratch"' EXIT
root=$scratch/root
for path in usr etc var/lib/dpkg; do
  mkdir -p "$scratch"/{root,upper,work}/$path
  mount -t overlay overlay -o "lowerdir=/$path,upperdir=$scratch/upper/$path,workdir=$scratch/work/$path" "$root/$path"
done
cp -P /bin /sbin /lib* "$root"
# None of this machine's services may start.
rm -rf "$root"/etc/{fstab,skep,systemd/system/*} "$root/usr/sbin/policy-rc.d"
cp -r samples/todo "$root/test"
cp target/guests/todo-{web,db}.wasm packaging/tests/install.sh "$root/test"
cp "$1" "$root/test/skep.deb"
cat >"$root/etc/systemd/system/test.service" <<UNIT
[Unit]
SuccessAction=exit
FailureAction=exit
[Service]
WorkingDirectory=/test
ExecStart=/test/install.sh
StandardOutput=file:/test/log
RuntimeMaxSec=300
UNIT
systemd-nspawn --quiet --directory "$root" --private-network --register=no --keep-unit \
  --system-call-filter="seccomp landlock_create_ruleset landlock_add_rule landlock_restrict_self" \
  --link-journal=no --boot -- --unit=test.service --show-status=no || true
cat "$root/test/log"
test -e "$root/test/passed"
