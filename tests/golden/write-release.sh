#!/bin/sh
# Archives a small data directory and a backup for tests/tests/process/released.rs.
# The keys in the archive belong to a throwaway swarm.
#
#     write-release.sh SKEP hello-http.wasm release-COMMIT.tar.gz
set -eu
skep=$(realpath "$1") guest=$(realpath "$2") archive=$(realpath "$3") dir=$(mktemp -d)
cd "$dir"
export SKEP_HOST="unix://$dir/socket"
"$skep" daemon -H "$SKEP_HOST" --data-root data --node-name released --ingress-addr 127.0.0.1 &
daemon=$!
trap 'kill $daemon 2>/dev/null; rm -r "$dir"' EXIT
until "$skep" info >/dev/null 2>&1; do kill -0 $daemon; sleep 0.1; done

# The short interval leaves both a snapshot and later log entries.
"$skep" swarm init --advertise-addr 127.0.0.1 --listen-addr 127.0.0.1:19377 \
    --cert-expiry 170000h --snapshot-interval 10
"$skep" image load "$guest" -t web:1
"$skep" network create --driver overlay back
printf 'the config' | "$skep" config create --label tier=web settings -
printf 'the secret' | "$skep" secret create key -
"$skep" service create --name web --network back --config settings --secret key \
    --mount type=volume,source=files,target=/files --env TASK=previous web:1
"$skep" service update --env-add TASK=current web
"$skep" swarm update --snapshot-interval 10000
"$skep" access create --role viewer ann >token
"$skep" swarm backup --quiet backup >backup.key
for list in services configs secrets networks; do
    curl -sSf --unix-socket socket "http://skep/$list" >$list.json
done
kill -9 $daemon
wait $daemon || trap 'rm -r "$dir"' EXIT
tar -czf "$archive" --owner 0 --group 0 --exclude data/cache data backup backup.key token ./*.json
