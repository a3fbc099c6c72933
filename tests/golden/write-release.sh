#!/bin/sh
# Archives a small data directory and a backup for tests/tests/process/released.rs.
# The keys in the archive belong to a throwaway swarm.
#
#     write-release.sh SKEP target/guests release-COMMIT.tar.gz
set -eu
skep=$(realpath "$1") guests=$(realpath "$2") archive=$(realpath "$3") dir=$(mktemp -d)
cd "$dir"
export SKEP_HOST="unix://$dir/socket"
"$skep" daemon -H "$SKEP_HOST" --data-root data --node-name released --ingress-addr 127.0.0.1 &
daemon=$!
trap 'kill $daemon 2>/dev/null; rm -r "$dir"' EXIT
until "$skep" info >/dev/null 2>&1; do kill -0 $daemon; sleep 0.1; done

# The short interval leaves both a snapshot and later log entries.
"$skep" swarm init --advertise-addr 127.0.0.1 --listen-addr 127.0.0.1:19377 \
    --cert-expiry 170000h --snapshot-interval 10
"$skep" image load "$guests/hello-http.wasm" -t web:1
"$skep" network create --driver overlay back
printf 'the config' | "$skep" config create --label tier=web settings -
printf 'the secret' | "$skep" secret create key -
"$skep" service create --name web --network back --config settings --secret key \
    --mount type=volume,source=files,target=/files --env TASK=previous web:1
"$skep" service update --env-add TASK=current web

# Records, a tenant, and a store each of the administrator and the tenant.
"$skep" swarm update --tenant-domain example.test --strict-imports=true
"$skep" tenant create --tasks 3 --ports 19380-19389 bea | sed -n 's,^export SKEP_TOKEN=,,p' >tenant.token
"$skep" image load "$guests/store-client.wasm" -t store:1
"$skep" image load "$guests/store-client.wasm" -t bea/store:1
"$skep" service create --name notes -p 19379:80 store:1
printf 'services: {notes: {image: "bea/store:1", ports: ["19380:80"]}}' | "$skep" stack deploy -c - bea
for port in 19379 19380; do
    curl -sSf "http://127.0.0.1:$port/default/set/key/value-$port"
    curl -sSf "http://127.0.0.1:$port/default/sql/CREATE+TABLE+t(n)/INSERT+INTO+t+VALUES($port)"
done
"$skep" store export service:notes/default -o export.db
# The test publishes free ports instead.
"$skep" service update --publish-rm 80 notes
"$skep" service update --publish-rm 80 bea_notes

"$skep" swarm update --snapshot-interval 10000
"$skep" access create --role viewer ann >token
"$skep" swarm backup --quiet backup >backup.key
for list in services configs secrets networks; do
    curl -sSf --unix-socket socket "http://skep/$list" >$list.json
done
kill -9 $daemon
wait $daemon || trap 'rm -r "$dir"' EXIT
tar -czf "$archive" --owner 0 --group 0 --exclude data/cache \
    data backup backup.key token tenant.token export.db ./*.json
