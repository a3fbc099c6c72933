#!/bin/sh
# driver.sh SHELL SCRIPT...: runs each script in a new directory, and reports on it.
shell=$1 number=0
shift
for script; do
  number=$((number + 1))
  mkdir $number
  printf 'pear 10\napple 2\nfig 1\n' >$number/f
  (cd $number && exec "$shell" -c "$script") </dev/null >$number.out 2>$number.err
  echo "== exit $?, $(if [ -s $number.err ]; then echo with; else echo without; fi) a message"
  cat $number.out
done
