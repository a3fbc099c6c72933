#!/bin/sh
# Runs the steps of relocation.cjs in the image probes:1. The argument is a directory that the node may bind.
set -e
step() {
  name=$1
  shift
  skep run --rm -e SKEP_SQLITE_DIRECTORY=/data --mount type=volume,src=moved,dst=/data \
    --mount type=volume,src=own,dst=/app/own "$@" probes:1 node relocation.cjs "$name"
}

step store -e SKEP_SQLITE_STORE=default
step together & one=$!
step together & two=$!
step together
wait $one
wait $two
step first
step second
cp probes/shipped.bin "$1"
chmod 666 "$1/shipped.bin"
step mounted -v "$1/shipped.bin:/app/mounted.db"
step invalid -e SKEP_SQLITE_DIRECTORY=/absent
echo ok
