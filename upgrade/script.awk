# Writes the script that updates a released version to the present one. README.md in this folder says what goes where.
#   awk -f src/statement.awk -f script.awk from=upgrade/0.1.sql upgrade/begin.sql upgrade/0.1.sql upgrade/0.2.sql src/….sql upgrade/end.sql
# It is POSIX awk, as users need nothing else to build.

# ---- the parts that are written by hand

FNR == 1 {
  is_step = FILENAME ~ /^upgrade\/[0-9]/
  if (FILENAME == from) reached_from = 1
  past_mark = 0
}
FILENAME == "upgrade/begin.sql" && $1 == "@INCLUDE" {
  while ((getline line < $2) > 0) print line
  next
}
FILENAME == "upgrade/begin.sql" { print; next }
FILENAME == "upgrade/end.sql" { ending = ending $0 "\n"; next }
is_step && !reached_from { next }
is_step && /^-- ==== after functions and views$/ { past_mark = 1 }
is_step && past_mark { afterwards = afterwards $0 "\n"; next }
is_step { print; next }

# ---- src/: its functions and views, with their comments

statement == "" && /^(--|$)/ { next }
{
  statement = statement $0 "\n"
  if (ends_statement($0)) {
    take(statement)
    statement = ""
  }
}

END {
  if (statement != "" || !reached_from) {
    print "script.awk: " (reached_from ? "this statement does not end:\n" statement : "there is no " from) | "cat >&2"
    exit 1
  }
  printf "%s\n%s\n%s", of_messages, afterwards, ending
}

function take(text,    word, name) {
  split(text, word, /[ \n(]+/)
  if (text ~ /^CREATE (FUNCTION|PROCEDURE) /) {
    printf "\nCREATE OR REPLACE %s", substr(text, length("CREATE ") + 1)
  } else if (text ~ /^COMMENT ON (FUNCTION|PROCEDURE)[ \n]/) {
    printf "%s", text
  } else if (text ~ /^CREATE VIEW /) {
    is_view[name = word[3]] = 1
    text = substr(text, length("CREATE VIEW " name " ") + 1)
    of_view(name, "\nSELECT outbox._update_view('" name "', $view$" text "$view$);\n")
  } else if (text ~ /^COMMENT ON (VIEW|COLUMN) /) {
    match(word[4], /^outbox[.][^.]+/)
    name = substr(word[4], 1, RLENGTH)
    if (name in is_view) of_view(name, text)
  }
}

# Applications insert into outbox.messages, so that view is locked last.
function of_view(name, text) {
  if (name == "outbox.messages") of_messages = of_messages text
  else printf "%s", text
}
