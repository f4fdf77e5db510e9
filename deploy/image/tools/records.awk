# Converts the JSON records of `weir consume` to the layout of Kafka's console consumer.
# Each record becomes one line for `printf %b`, because awk cannot hold every byte in a string.
# The environment has FIELDS, and KEY_SEPARATOR, HEADERS_SEPARATOR and NULL_LITERAL in that form.
# Long values are printed in pieces, because concatenating them would take quadratic time.

BEGIN {
  field_count = split(ENVIRON["FIELDS"], fields, " ")
  split("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/", digits, "")
  for (at = 1; at <= 64; at++) base64[digits[at]] = at - 1
  power[0] = 1; power[2] = 4; power[4] = 16
}

# Whether the quotation mark after this piece is escaped.
function continues(text,    size, at) {
  size = at = length(text)
  while (at > 0 && substr(text, at, 1) == "\\") at--
  return (size - at) % 2
}

# printf reads JSON's escapes, except those of characters outside ASCII.
function put_piece(text,    at, code, digit) {
  while (index(text, "\\u") && (at = index(text, "\\"))) {
    if (substr(text, at + 1, 1) != "u") {
      printf "%s", substr(text, 1, at + 1)
      text = substr(text, at + 2)
      continue
    }
    code = 0
    for (digit = 2; digit < 6; digit++)
      code = code * 16 + index("123456789abcdef", substr(text, at + digit, 1))
    printf "%s", substr(text, 1, at - 1)
    if (code >= 2048) printf "\\x%02x\\x%02x", 224 + int(code / 4096), 128 + int(code / 64) % 64
    else if (code >= 128) printf "\\x%02x", 192 + int(code / 64)
    printf "\\x%02x", (code < 128 ? code : 128 + code % 64)
    text = substr(text, at + 6)
  }
  printf "%s", text
}

function put_base64(text,    characters, count, at, bits, held) {
  count = split(text, characters, "")
  for (at = 1; at <= count && characters[at] != "="; at++) {
    held = held * 64 + base64[characters[at]]
    bits += 6
    if (bits < 8) continue
    bits -= 8
    printf "\\x%02x", int(held / power[bits])
    held %= power[bits]
  }
}

# Prints the key or value with this number.
function put(item,    at) {
  if (!first[item]) printf "%s", ENVIRON["NULL_LITERAL"]
  else if (is_base64[item]) put_base64(piece[first[item]])
  else {
    for (at = first[item]; at < last[item]; at++) {
      put_piece(substr(piece[at], 1, length(piece[at]) - 1))
      printf "\""
    }
    put_piece(piece[at])
  }
}

# Splits the record at quotation marks. Item 1 is the key, item 2 is the value, and the keys and
# values of the headers follow. `first` and `last` are the pieces of an item, or 0 for a null.
function parse(    count, at) {
  count = split($0, piece, "\"")
  items = 0
  for (at = 16; at < count; at += 2) {
    if (piece[at] == "headers") continue
    if (piece[at] != "key" && piece[at] != "value") {
      is_base64[items] = 1
      at += 2
      continue
    }
    items++
    first[items] = is_base64[items] = 0
    if (piece[at + 1] != ":") continue
    at += 2
    first[items] = at
    while (continues(piece[at])) at++
    last[items] = at
  }
}

function number(text) { return substr(text, 2, length(text) - 2) }

function put_headers(    item) {
  if (items == 2) printf "NO_HEADERS"
  for (item = 3; item < items; item += 2) {
    if (item > 3) printf "%s", ENVIRON["HEADERS_SEPARATOR"]
    put(item)
    printf ":"
    put(item + 1)
  }
}

{
  parse()
  for (field = 1; field <= field_count; field++) {
    if (field > 1) printf "%s", ENVIRON["KEY_SEPARATOR"]
    name = fields[field]
    if (name == "value") put(2)
    else if (name == "key") put(1)
    else if (name == "headers") put_headers()
    else if (name == "partition") printf "Partition:%s", number(piece[7])
    else if (name == "offset") printf "Offset:%s", number(piece[9])
    else if (number(piece[11]) == "null") printf "NO_TIMESTAMP"
    else printf "%s:%s", piece[14], number(piece[11])
  }
  printf "\n"
  fflush()
}
