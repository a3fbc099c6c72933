# Runs the cases in the directory $1. $DISK is a small file system, and the other arguments are places for a tree.
cases=$1 number=0
shift
while [ -d "$cases/$number" ]; do
  own=$cases/$number
  cp -a "$own/before" "$1/case" && cp -a "$own/disk/." "$DISK" || exit
  # shellcheck disable=SC1091
  (cd "$1/case/tree" && . "$own/script") </dev/null >"$own/stdout" 2>"$own/stderr"
  echo $? >"$own/code"
  mv "$1/case" "$own/after" && cp -a "$DISK" "$own/after/disk" || exit
  find "$DISK" -mindepth 1 -delete
  number=$((number + 1))
  set -- "$2" "$3" "$1"
done
