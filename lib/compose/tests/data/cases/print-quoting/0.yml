services: {}
x-l:
  kkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk: v
  akkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk: {a: b, c: [1, {d: e}]}
  bkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk: [1,2]
  "multi\nline": x
  ckkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk: "a\nb"
  s: [[1, 2], [], {}, {a: [], b: {}}, [[a]], "x\ny", {"k\nl": 5, m: "n\n"}]
  t: "trail\n\n"
  u: " lead\nb"
  w: "a\n b"
  x: "a \nb"
  tab: "a\tb"
  u1: "é ü 日本 😀"
  u2: "\u0085 \u2028 \ufeff \u0007"
  nbsp: "a\u00a0b"
  sp: "a "
  e: ""
  q: "'"
  q2: "it's"
  q3: '"x"'
  c1: "a: b"
  c2: "a #b"
  c3: "#a"
  c4: "a:"
  c5: "- a"
  c6: "-a"
  c7: "?a"
  c8: "? a"
  c9: ":a"
  d1: "---"
  d2: "..."
  d3: "--- a"
  d4: "1:30"
  d5: "12:30:45.5"
  d6: "y"
  d7: "No"
  d8: "0o17"
  d9: "1_000"
  e1: "2001-01-01"
  e2: "<<"
  e3: "="
  e4: "~"
  e5: "null"
  e6: "0x1f"
  e7: "+.inf"
  e8: "1e3"
  e9: "%a"
  f1: "@a"
  f2: "`a"
  f3: "a,b"
  f4: "[a"
  f5: "a]"
  f6: "!a"
  f7: "&a"
  f8: "*a"
  f9: "|"
  g1: ">"
  g2: "a\r\nb"
  g3: "\r"
  g4: "\\"
  g5: "a\u001bb"
  g6: "\"a\tb\""
  g7: "08"
  g8: "1:60"
  g9: "-1:30"
  h1: "a\n"
  h2: "a\n\n b\n"
  h3: "\ta\nb"
  h4: "#a\nb"
  h5: "a\n\tb"
  h6: 123456789012345678901
  h7: 1.0e+2
  h8: "-"
  h9: "?"
  i1: "null x"
  i2: "1 2"
  "1": one
  "y": two
  "": three
  " ": four
  "a b": five
  "true": six
