#!/bin/sh
exec "${0%/*}/zig/ziglang/zig" ar "$@"
