;; The interface `native` of world.wit, over the compiled modules of hash-wasm, which link.mjs inserts.
;; They share one memory and overwrite each other's variables, so the caller keeps each state.
(component
  (core module $memory
    (memory (export "memory") 3)
    (table (export "table") 20 funcref))
  (core instance $shared (instantiate $memory))
  ;; MODULES
  (core module $calls
    (import "shared" "memory" (memory 3))
    ;; Five functions for each hash: its buffer, its state, start, update and finish.
    (import "shared" "table" (table 20 funcref))
    (import "scrypt" "scrypt" (func $scrypt (param i32 i32 i32)))
    ;; The modules use the first two pages. Arguments follow them, until the call returns.
    (global $free (mut i32) (i32.const 0x20000))
    (global $hash (mut i32) (i32.const 0))
    (global $buffer (mut i32) (i32.const 0))
    (global $state (mut i32) (i32.const 0))

    (func $allocate (export "allocate") (param i32 i32 i32) (param $size i32) (result i32) (local $pages i32)
      (global.get $free)
      (global.set $free (i32.add (global.get $free) (i32.and (i32.add (local.get $size) (i32.const 15)) (i32.const -16))))
      (local.set $pages (i32.sub (i32.add (i32.shr_u (global.get $free) (i32.const 16)) (i32.const 1)) (memory.size)))
      (if (i32.gt_s (local.get $pages) (i32.const 0))
        (then (if (i32.lt_s (memory.grow (local.get $pages)) (i32.const 0)) (then unreachable)))))

    (func $list (param $start i32) (param $length i32) (result i32)
      (global.set $free (i32.const 0x20000))
      (i32.store (i32.const 0) (local.get $start))
      (i32.store (i32.const 4) (local.get $length))
      (i32.const 0))

    (func $select (param $index i32)
      (global.set $hash (i32.mul (local.get $index) (i32.const 5)))
      (global.set $buffer (call_indirect (result i32) (global.get $hash)))
      (global.set $state (call_indirect (result i32) (i32.add (global.get $hash) (i32.const 1)))))

    (func $update (param $length i32)
      (call_indirect (param i32) (local.get $length) (i32.add (global.get $hash) (i32.const 3))))

    (func $finish (call_indirect (i32.add (global.get $hash) (i32.const 4))))

    (func (export "start") (param $index i32) (param $bits i32) (param $size i32) (result i32)
      (call $select (local.get $index))
      (memory.fill (global.get $state) (i32.const 0) (local.get $size))
      ;; Only SHA-2 has several lengths.
      (if (i32.lt_u (local.get $index) (i32.const 2))
        (then (call_indirect (i32.add (global.get $hash) (i32.const 2))))
        (else (call_indirect (param i32) (local.get $bits) (i32.add (global.get $hash) (i32.const 2)))))
      (call $list (global.get $state) (local.get $size)))

    (func (export "update") (param $index i32) (param $saved i32) (param $size i32) (param $data i32) (param $length i32) (result i32)
      (call $select (local.get $index))
      (memory.copy (global.get $state) (local.get $saved) (local.get $size))
      (memory.copy (global.get $buffer) (local.get $data) (local.get $length))
      (call $update (local.get $length))
      (call $list (global.get $state) (local.get $size)))

    (func (export "finish") (param $index i32) (param $saved i32) (param $size i32) (param $length i32) (result i32)
      (call $select (local.get $index))
      (memory.copy (global.get $state) (local.get $saved) (local.get $size))
      (call $finish)
      (call $list (global.get $buffer) (local.get $length)))

    (func (export "iterate") (param $index i32) (param $inner i32) (param $size i32) (param $outer i32) (param i32)
      (param $sum i32) (param $length i32) (param $rounds i32) (result i32) (local $at i32)
      (call $select (local.get $index))
      (memory.copy (global.get $buffer) (local.get $sum) (local.get $length))
      (block $done
        (loop $round
          (br_if $done (i32.eqz (local.tee $rounds (i32.sub (local.get $rounds) (i32.const 1)))))
          (memory.copy (global.get $state) (local.get $inner) (local.get $size))
          (call $update (local.get $length))
          (call $finish)
          (memory.copy (global.get $state) (local.get $outer) (local.get $size))
          (call $update (local.get $length))
          (call $finish)
          (local.set $at (local.get $length))
          (loop $word
            (local.set $at (i32.sub (local.get $at) (i32.const 4)))
            (i32.store (i32.add (local.get $sum) (local.get $at))
              (i32.xor
                (i32.load (i32.add (local.get $sum) (local.get $at)))
                (i32.load (i32.add (global.get $buffer) (local.get $at)))))
            (br_if $word (local.get $at)))
          (br $round)))
      (call $list (local.get $sum) (local.get $length)))

    (func (export "mix") (param $blocks i32) (param $length i32) (param $r i32) (param $n i32) (param $p i32) (result i32)
      ;; The module works in the memory after the blocks, and reads their address from this variable.
      (drop (call $allocate (i32.const 0) (i32.const 0) (i32.const 0)
        (i32.mul (i32.mul (local.get $r) (i32.const 128)) (i32.add (local.get $n) (i32.const 3)))))
      (i32.store (i32.const 0x10000) (local.get $blocks))
      (call $scrypt (local.get $r) (local.get $n) (local.get $p))
      (call $list (local.get $blocks) (local.get $length)))

    ;; The engine converts a string as it passes one, so these two return their argument as the other type.
    (export "encode" (func $list))

    (func (export "decode") (param $start i32) (param $length i32) (result i32)
      (i64.store (i32.const 4) (i64.load (call $list (local.get $start) (local.get $length))))
      ;; A malformed string would trap.
      (i32.store (i32.const 0) (call $is_utf8 (local.get $start) (i32.add (local.get $start) (local.get $length))))
      (i32.const 0))

    (func $is_utf8 (param $at i32) (param $end i32) (result i32) (local $point i32) (local $size i32) (local $next i32)
      (block $invalid
        (loop $character
          (if (i32.eq (local.get $at) (local.get $end)) (then (return (i32.const 1))))
          (local.set $point (i32.load8_u (local.get $at)))
          (local.set $at (i32.add (local.get $at) (i32.const 1)))
          (br_if $character (i32.lt_u (local.get $point) (i32.const 0x80)))
          (br_if $invalid (i32.lt_u (local.get $point) (i32.const 0xc2)))
          (br_if $invalid (i32.gt_u (local.get $point) (i32.const 0xf4)))
          ;; The first byte begins with a one for each byte of the character.
          (local.set $size (i32.clz (i32.shl (i32.xor (local.get $point) (i32.const 0xff)) (i32.const 24))))
          (local.set $point (i32.and (local.get $point) (i32.shr_u (i32.const 0x7f) (local.get $size))))
          (local.set $next (i32.add (local.get $at) (i32.sub (local.get $size) (i32.const 1))))
          (br_if $invalid (i32.gt_u (local.get $next) (local.get $end)))
          (loop $continuation
            (br_if $invalid (i32.ne (i32.and (i32.load8_u (local.get $at)) (i32.const 0xc0)) (i32.const 0x80)))
            (local.set $point
              (i32.or (i32.shl (local.get $point) (i32.const 6)) (i32.and (i32.load8_u (local.get $at)) (i32.const 0x3f))))
            (br_if $continuation (i32.ne (local.tee $at (i32.add (local.get $at) (i32.const 1))) (local.get $next))))
          ;; An overlong form: three bytes need more than 11 bits, and four more than 16.
          (br_if $invalid
            (i32.eqz (i32.shr_u (local.get $point) (i32.sub (i32.mul (local.get $size) (i32.const 5)) (i32.const 4)))))
          ;; A surrogate.
          (br_if $invalid (i32.eq (i32.and (local.get $point) (i32.const -0x800)) (i32.const 0xd800)))
          (br_if $character (i32.le_u (local.get $point) (i32.const 0x10ffff)))))
      (i32.const 0)))
  (core instance $calls (instantiate $calls (with "shared" (instance $shared)) (with "scrypt" (instance $scrypt))))
  (alias core export $shared "memory" (core memory $memory))
  (alias core export $calls "allocate" (core func $allocate))
  (func (export "start") (param "hash" u32) (param "bits" u32) (param "size" u32)
    (result (list u8)) (canon lift (core func $calls "start") (memory $memory) (realloc $allocate)))
  (func (export "update") (param "hash" u32) (param "state" (list u8)) (param "data" (list u8))
    (result (list u8)) (canon lift (core func $calls "update") (memory $memory) (realloc $allocate)))
  (func (export "finish") (param "hash" u32) (param "state" (list u8)) (param "length" u32)
    (result (list u8)) (canon lift (core func $calls "finish") (memory $memory) (realloc $allocate)))
  (func (export "iterate") (param "hash" u32) (param "inner" (list u8)) (param "outer" (list u8)) (param "first" (list u8)) (param "rounds" u32)
    (result (list u8)) (canon lift (core func $calls "iterate") (memory $memory) (realloc $allocate)))
  (func (export "mix") (param "blocks" (list u8)) (param "r" u32) (param "n" u32) (param "p" u32)
    (result (list u8)) (canon lift (core func $calls "mix") (memory $memory) (realloc $allocate)))
  (func (export "encode") (param "text" string) (result (list u8))
    (canon lift (core func $calls "encode") (memory $memory) (realloc $allocate)))
  (func (export "decode") (param "bytes" (list u8)) (result (option string))
    (canon lift (core func $calls "decode") (memory $memory) (realloc $allocate)))
)
