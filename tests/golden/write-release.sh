#!/bin/sh
# Archives the data directories and backups of a small swarm for
# tests/tests/process/released.rs.
# The keys in the archive belong to a throwaway swarm. This needs root, for namespaces that keep
# the paths and the name of this machine out of the archive.
#
# The real interpreters are many megabytes of third-party code, so the guest `rt-http-3` takes their
# place in the images. `cargo xtask soak upgrade` covers the real ones. This needs pip, npm, jq and socat.
#
#     write-release.sh SKEP target/guests release-COMMIT.tar.gz
set -eu
skep=$(realpath "$1") guests=$(realpath "$2") archive=$(realpath "$3") dir=/mnt/skep-golden
[ $$ = 1 ] || exec unshare --net --uts --pid --fork --kill-child --mount-proc "$0" "$@" 3</proc/$$/ns/net
ip link set lo up
hostname released
mount -t tmpfs tmpfs /mnt
mkdir $dir
cd $dir
home=$HOME cache=${XDG_CACHE_HOME:-$HOME/.cache}
export XDG_CACHE_HOME=/mnt/cache SKEP_HOST="unix://$dir/data.sock" HOME=$dir
daemons=

# start DIRECTORY NAME ADDRESS
start() {
    "$skep" daemon -H "unix://$dir/$1.sock" --data-root "$1" --node-name "$2" --ingress-addr "$3" \
        --allow-host-port 19877 &
    daemons="$daemons $!"
    until "$skep" -H "unix://$dir/$1.sock" info >/dev/null 2>&1; do kill -0 $!; sleep 0.1; done
}

# A client with the stand-in as its installed interpreters. A build without tools reveals their names.
mkdir -p /mnt/bin /mnt/share/skep-interpreters python javascript
cp "$skep" /mnt/bin/skep
printf 'def app(environ, start_response):\n    return [b"built"]\n' >python/app.py
printf 'export default { fetch: () => new Response("built") };\n' >javascript/app.js
start scratch scratch 127.0.0.1
for language in python javascript; do
    build="/mnt/bin/skep -H unix://$dir/scratch.sock build -t $language:1 $language"
    env PATH= $build && exit 1
    name=$(basename /mnt/cache/skep/interpreters/$language-*)
    # Its panic messages name the home directory. A mask of the same length keeps it valid.
    LC_ALL=C sed "s,$home,$(echo "$home" | tr -c '/\n' x),g" "$guests/rt-http-3.wasm" \
        >"/mnt/share/skep-interpreters/$name.wasm"
    if [ $language = javascript ]; then
        # Only the real interpreter comes with the compiler of its bytecode. The client with the
        # stand-in must not touch the machine's cache.
        HOME=$home XDG_CACHE_HOME=$cache nsenter --net=/proc/self/fd/3 "$skep" ${build#* }
        tar -cf "/mnt/share/skep-interpreters/$name.wasm.tar" -C "$cache/skep/interpreters/$name/work" share
    fi
    # This fills the cache, for which pip and npm need the machine's network and their settings.
    HOME=$home nsenter --net=/proc/self/fd/3 $build
done
(
    # The libraries in the images are third-party code too.
    cd /mnt/cache/skep/interpreters
    find python-*/cache -path '*/installed/deps/tzdata*' -prune -exec rm -r {} +
    rm -r javascript-*/cache/dependencies/*/.skep/runtime/* ./*/digests
)

start data released 127.0.0.1

# The short interval leaves both a snapshot and later log entries.
# The test opens this port, so give each release its own.
"$skep" swarm init --advertise-addr 127.0.0.1 --listen-addr 127.0.0.1:19876 \
    --cert-expiry 170000h --snapshot-interval 10
"$skep" image load "$guests/hello-http.wasm" -t web:1
"$skep" network create --driver overlay back
printf 'the config' | "$skep" config create --label tier=web settings -
printf 'the secret' | "$skep" secret create key -
"$skep" service create --name web --network back --config settings --secret key \
    --mount type=volume,source=files,target=/files --label skep.backup_volumes=files \
    --env TASK=previous web:1
"$skep" service update --env-add TASK=current web
printf 'the file' >data/worker/volumes/files/_data/note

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

# An image of each interpreter, and an edit of each that the web UI saved.
ui=$("$skep" ui)
ask() {
    path=$1
    shift
    curl -sSf -b cookies -c cookies -H "Origin: ${ui%/#*}" -H 'Content-Type: application/json' "$@" "${ui%/#*}/api/$path"
}
ask session -d "{\"code\": \"${ui#*#}\"}"
for language in python javascript; do
    /mnt/bin/skep build -t $language:1 $language
    "$skep" service create --name $language $language:1
    file=$(ls $language)
    ask "sources?service=$language" |
        jq --arg service $language --arg file "$file" --arg text "$(sed s/built/saved/ "$language/$file")" \
            '{$service, base: .image, files: {($file): $text}}' | ask sources -d @-
    until "$skep" service inspect $language | jq -e '.[0].UpdateStatus.State == "completed"'; do sleep 1; done
done

# Two revisions of a stack, a pin and a webhook.
for revision in first second; do
    "$skep" stack deploy -q -m $revision -c - shop <<END
services:
  web:
    image: web:1
    environment: {TASK: $revision}
    volumes: ["photos:/photos"]
    x-skep: {backup_volumes: [photos]}
  device: {image: "web:1", deploy: {mode: global, placement: {constraints: [node.role==manager]}}}
volumes: {photos: {}}
END
done
"$skep" node pin released shop
echo http://127.19.0.9:19876/hook | "$skep" webhook create --type json --delay 24h pager - >webhook.key

# A visitor with two saves.
mkdir site
printf starter >site/index.html
echo 'services: {web: {build: site}}' >starter.yaml
printf the-lent-key | "$skep" secret create lent -
link=$("$skep" invite create --set require= --set expires=never --starter starter.yaml class \
    --upstream 'name=api,url=http://host.docker.internal:19877,secret=lent,allow=/*,requests=5')
ask invite/preview -d "{\"token\": \"${link#*#}\"}" | jq -r .credential >visitor.token
ask invite/accept -d "{\"token\": \"${link#*#}\", \"name\": \"cyril\", \"credential\": \"$(cat visitor.token)\"}"
rm cookies
ask session -d "{\"code\": \"$(cat visitor.token)\"}"
# With a route, each test would open the ports 80 and 443.
"$skep" service update --label-rm skep.routes cyril_web
for text in one two; do
    ask "sources?service=cyril_web" |
        jq --arg text $text '{service: "cyril_web", base: .image, files: {"index.html": $text}}' | ask sources -d @-
    until "$skep" service inspect cyril_web | jq -e '.[0].UpdateStatus.State == "completed"'; do sleep 1; done
done

# That visitor spends one request of its loan. An external service stands for the same server.
printf 'HTTP/1.0 200 OK\r\n\r\n' >response
socat TCP-LISTEN:19877,bind=127.0.0.1,fork,reuseaddr SYSTEM:'sed -n /^.$/q; cat response' &
daemons="$daemons $!"
"$skep" image load "$guests/rt-http.wasm" -t caller:1
"$skep" image tag caller:1 cyril/caller:1
"$skep" tenant update --ports 19390-19390 cyril
SKEP_TOKEN=$(cat visitor.token) "$skep" service create --name cyril_caller -p 19390:80 cyril/caller:1
curl -sSf http://127.0.0.1:19390/get/api/first | grep ^200
until "$skep" invite usage class | grep ' 1/5$'; do sleep 1; done
"$skep" service update --publish-rm 80 cyril_caller
"$skep" service create --name server --network back --external host.docker.internal:19877 server

# A blob, behind middleware that requires a token.
"$skep" image load "$guests/blob-client.wasm" -t blobs:1
"$skep" image load "$guests/uploads-auth.wasm" -t auth:1
printf sesame | "$skep" secret create token -
"$skep" stack deploy -q -c - media <<END
services:
  web: {image: "blobs:1", ports: ["19391:80"], secrets: [token], x-skep: {middleware: ["auth:1"]}}
secrets: {token: {external: true}}
END
curl -sSf -H 'Authorization: Bearer sesame' -d 'the blob' 'http://127.0.0.1:19391/put?note' | grep ^ok
"$skep" service update --publish-rm 80 --label-add skep.backup_volumes=media_web-blobs media_web

# A host address, a stated restart delay, a node label in a template, and a provisioner.
"$skep" node update --label-add site=barn released
cat >fields.yaml <<END
services:
  web:
    image: web:1
    ports: ["127.19.0.7:19878:80"]
    environment: {TASK: "{{.Node.Labels.site}}"}
    deploy: {restart_policy: {delay: 5s}}
  notes: {image: "store:1"}
END
"$skep" stack deploy -q -c fields.yaml fields
"$skep" access create --role provisioner dora >provisioner.token

# A running and a stopped standalone task, and a service whose volume moves below.
"$skep" run -d --name alone --restart always web:1
"$skep" run -d --name stopped --restart always web:1
"$skep" stop stopped
"$skep" service create --name caller --network back --mount type=volume,source=moved,target=/data caller:1
printf 'before the move' >data/worker/volumes/moved/_data/note

"$skep" swarm update --snapshot-interval 10000
"$skep" access create --role viewer ann >token
"$skep" swarm backup --quiet backup >backup.key
for list in services configs secrets networks; do
    curl -sSf --unix-socket data.sock "http://skep/$list" >$list.json
done

# A replicated store. Its two further members get no task, except that of the moved volume.
for n in 2 3; do
    start data$n member$n 127.19.0.$n
    "$skep" -H "unix://$dir/data$n.sock" swarm join --token "$("$skep" swarm join-token -q worker)" \
        --advertise-addr 127.19.0.$n --listen-addr 127.19.0.$n:19876 127.0.0.1:19876
    until "$skep" node update --label-add skep.stores=true --availability pause member$n; do sleep 1; done
done
"$skep" node update --label-add skep.stores=true released
until "$skep" swarm update --replicate-stores; do sleep 1; done
until "$skep" store create ledger/default; do sleep 1; done
"$skep" store sql ledger/default 'CREATE TABLE t (n); INSERT INTO t VALUES (1)'
until "$skep" store ls | grep -q 3/3; do sleep 1; done

"$skep" node update --availability active member2
"$skep" volume move moved member2
until "$skep" service ps caller | grep 'member2 *Running *Running'; do sleep 1; done
printf 'after the move' >data2/worker/volumes/moved/_data/note
"$skep" node update --availability pause member2

# A backup target, in which that store has a snapshot and logs, and a volume an incremental snapshot.
album=data/worker/volumes/shop_photos/_data/album
head -c 270000 /dev/urandom >$album
"$skep" backup enable $dir/target --recipient "$("$skep" backup keygen -o target.key)"
"$skep" backup now
"$skep" store sql ledger/default 'INSERT INTO t VALUES (2)'
"$skep" store set ledger/default key replicated
echo edited >>$album
sha256sum <$album >album.sha256
"$skep" backup now
while "$skep" backup status | grep -q Behind; do sleep 1; done
"$skep" backup verify --key-file target.key

# That volume is emptied, which starts a branch. A restore takes its later data only by a time.
rm $album
"$skep" backup now
echo later >$album
"$skep" backup now
date +%s.%N >target.time
"$skep" backup now

for daemon in $daemons; do kill -9 "$daemon"; done
wait
tar -czf "$archive" --owner 0 --group 0 --exclude 'data*/cache' \
    data data2 data3 target target.key target.time album.sha256 \
    backup backup.key webhook.key token ./*.token export.db fields.yaml ./*.json
