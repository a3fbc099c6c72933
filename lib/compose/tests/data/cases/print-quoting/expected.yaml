version: "3.13"
services: {}
x-l:
  "": three
  ' ': four
  "1": one
  a b: five
  ? akkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk
  : a: b
    c:
      - 1
      - d: e
  ? bkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk
  : - 1
    - 2
  c1: 'a: b'
  c2: 'a #b'
  c3: '#a'
  c4: 'a:'
  c5: '- a'
  c6: -a
  c7: ?a
  c8: '? a'
  c9: :a
  ? ckkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk
  : |-
    a
    b
  d1: '---'
  d2: '...'
  d3: '--- a'
  d4: "1:30"
  d5: "12:30:45.5"
  d6: "y"
  d7: "No"
  d8: "0o17"
  d9: "1_000"
  e: ""
  e1: "2001-01-01"
  e2: <<
  e3: =
  e4: "~"
  e5: "null"
  e6: "0x1f"
  e7: "+.inf"
  e8: "1e3"
  e9: '%a'
  f1: '@a'
  f2: '`a'
  f3: a,b
  f4: '[a'
  f5: a]
  f6: '!a'
  f7: '&a'
  f8: '*a'
  f9: '|'
  g1: '>'
  g2: "a\r\nb"
  g3: "\r"
  g4: \
  g5: "a\eb"
  g6: "\"a\tb\""
  g7: "08"
  g8: 1:60
  g9: "-1:30"
  h1: |
    a
  h2: |
    a

     b
  h3: |-
    	a
    b
  h4: |-
    #a
    b
  h5: |-
    a
    	b
  h6: 1.2345678901234568e+20
  h7: 100
  h8: '-'
  h9: '?'
  i1: null x
  i2: 1 2
  ? kkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk
  : v
  ? |-
    multi
    line
  : x
  nbsp: a b
  q: ''''
  q2: it's
  q3: '"x"'
  s:
    - - 1
      - 2
    - []
    - {}
    - a: []
      b: {}
    - - - a
    - |-
      x
      y
    - ? |-
        k
        l
      : 5
      m: |
        n
  sp: 'a '
  t: |+
    trail

  tab: "a\tb"
  "true": six
  u: |2-
     lead
    b
  u1: "é ü 日本 \U0001F600"
  u2: "\N \L \uFEFF \a"
  w: |-
    a
     b
  x: "a \nb"
  "y": two
