# Finds the ends of SQL statements, for upgrade/script.awk and managed/source/script.awk.

# True if the line ends with a semicolon that is neither quoted nor in a comment. `quote` outlasts the line: it is what ends the
# string or the function body that is open.
function ends_statement(line,    at) {
  for (;;) {
    if (quote != "") {
      if (!(at = index(line, quote))) return 0
      line = substr(line, at + length(quote))
      quote = ""
    }
    if (!match(line, /--|'|"|[$][a-z_]*[$]/)) break
    if (substr(line, RSTART, 2) == "--") {
      line = substr(line, 1, RSTART - 1)
      break
    }
    quote = substr(line, RSTART, RLENGTH)
    line = substr(line, RSTART + RLENGTH)
  }
  return line ~ /;[ \t]*$/
}
