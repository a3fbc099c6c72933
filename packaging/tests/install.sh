#!/usr/bin/env bash
# Runs in the container: the to-do stack keeps its data through an upgrade and a removal.
set -euxo pipefail
trap 'journalctl -u skep --no-pager -n 40' ERR
wait_for() { until curl -sf "$1" | grep -q "$2"; do sleep 0.2; done; }

dpkg -i skep.deb
systemd-analyze security --offline=true --threshold=30 /lib/systemd/system/skep.service | tail -1
dpkg -L skep | grep skep-service-create.1.gz
pid=$(systemctl show --value -p MainPID skep)
test "$(stat -c %U "/proc/$pid")" = skep

skep swarm init --advertise-addr 127.0.0.1
skep node update --label-add storage=raid "$(skep node ls -q)"
skep image load todo-web.wasm -t todo-web:1.0
skep image load todo-db.wasm -t todo-db:1.0
skep config create todo-config config.json
TODO_PORT=80 skep stack deploy -c v5.yml todo
wait_for 127.0.0.1/api/items todo-db
curl -sf -d '{"title": "milk"}' 127.0.0.1/api/items
setpriv --reuid nobody --regid skep --clear-groups skep service ls

# The unit must leave a tenant's process able to confine itself.
skep tenant create guest --ports 8080
skep image load todo-web.wasm -t guest/todo-web:1.0
sed 's|image: |image: guest/|' v1.yml | skep stack deploy -c - guest
wait_for 127.0.0.1:8080/api/items guest_web

dpkg -i skep.deb
test "$(systemctl show --value -p MainPID skep)" = "$pid"
test "$(readlink "/proc/$pid/exe")" = /usr/bin/skep
cmp /usr/bin/skep /usr/lib/skep/releases/skep-wasmtime-*
wait_for 127.0.0.1/api/items milk

systemctl stop skep.service
systemctl enable --now skep.socket
systemctl start skep.service
pid=$(systemctl show --value -p MainPID skep)
dpkg --purge skep
test ! -e "/proc/$pid"
test ! -e /usr/lib/skep
test "$(systemctl show --value -p ActiveState skep.socket)" = inactive
test ! -L /etc/systemd/system/sockets.target.wants/skep.socket
dpkg -i skep.deb
wait_for 127.0.0.1/api/items milk
touch passed
