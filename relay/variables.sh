# shellcheck shell=bash
# How outbox-relay and the image's entrypoint read their variables and files. Both define say and fail, and set pipefail.
#
# No message shows a value, and no value is the argument of a program, because each one may hold a password.

# Those that variables.sql reads.
# shellcheck disable=SC2034
connection_variables=(OUTBOX_KAFKA OUTBOX_KAFKA_PROPERTIES OUTBOX_SOURCE OUTBOX_SOURCE_NAME OUTBOX_SOURCE_IDENTITY OUTBOX_READ_TOPICS)

# ---- Text

# A zero byte is valid UTF-8, but the shell drops it, and psql drops the rest of its line. It is also all that gives away UTF-16
# without a byte order mark. So it becomes a byte that iconv refuses.
require_utf8() { # WHAT: checks the standard input
  tr '\0' '\377' | iconv -f UTF-8 -t UTF-8 &> /dev/null || fail "$1 is not text in UTF-8: save it as UTF-8, and not as UTF-16 or Latin-1"
}

# An env file keeps the quotes around a value, and an editor adds a byte order mark and line ends.
unwrapped() { # TEXT: prints it without these, and without the blanks around it
  local LC_ALL=C text=${1#$'\xef\xbb\xbf'}
  text=${text#"${text%%[![:space:]]*}"}
  text=${text%"${text##*[![:space:]]}"}
  if [[ $text == \"*\" || $text == \'*\' ]]; then unwrapped "${text:1:-1}"; else printf %s "$text"; fi
}

# A name can have blanks and quotes of its own.
path_in() { if [[ -e $1 ]]; then printf %s "$1"; else unwrapped "$1"; fi; } # TEXT

# ---- Variables

# We may still be root, and so can read a secret that the user postgres cannot.
read_file() { # NAME_FILE FILE: sets value
  [[ -r $2 && ! -d $2 && -s $2 ]] || fail "the file that $1 names is missing, empty or not readable"
  require_utf8 "the file that $1 names" < "$2"
  value=$(< "$2")
  # Linux starts no program that has a longer variable.
  (($(printf %s "$value" | wc -c) < 131000)) || fail "the file that $1 names is larger than 128 kB"
  [[ $(unwrapped "$value") ]] || say "the file that $1 names is blank"
}

# Quotes and blanks can belong to a password, so they stay. Nobody can type a byte order mark or a line end.
trim_password() { # NAME: changes value
  local LC_ALL=C given=$value
  value=${value#$'\xef\xbb\xbf'}
  value=${value%"${value##*[!$'\r\n']}"}
  [[ $value == "$given" ]] || say "the line end or byte order mark in $1 does not count as part of the password"
  [[ $value == "$(unwrapped "$value")" ]] || say "the quotes or blanks around $1 count as part of the password"
  [[ $value != *$'\n'* ]] || say "$1 has several lines, which all count as part of the password"
}

read_variable() { # NAME: exports it, from itself or from the file that NAME_FILE names
  local name=$1 of_file=$1_FILE value=${!1:-} file
  file=$(path_in "${!of_file:-}")
  if [[ $file ]]; then
    [[ ! $(unwrapped "$value") ]] || fail "set only one of $name and $of_file"
    read_file "$of_file" "$file"
  fi
  [[ $value || -v $name ]] || return 0
  require_utf8 "the value of $name" < <(printf %s "$value")
  if [[ $name == *_PASSWORD ]]; then trim_password "$name"; else value=$(unwrapped "$value"); fi
  export "$name=$value"
}

# This only warns, because the variable may be meant for another program, for a file of SQL, or for a later version.
warn_of_other_variables() { # NAME...: those that are read
  local entry name
  while IFS= read -rd '' entry; do
    name=${entry%%[![:alnum:]_.-]*}
    [[ ${name^^} == OUTBOX[_.-]* && " $* " != *" ${name%_FILE} "* ]] || continue
    # Kubernetes sets these for each Service whose name begins with "outbox".
    [[ ! $entry =~ ^[A-Z0-9_]+_(SERVICE_HOST=|SERVICE_PORT[_=]|PORT_[0-9]+_|PORT=(tcp|udp|sctp)://) ]] || continue
    say "the variable $name is not used: the names are $*"
  done < <(env -0)
}

read_variables() { # NAME...
  local name
  warn_of_other_variables "$@"
  for name; do read_variable "$name"; done
  for name in OUTBOX_SOURCE_NAME OUTBOX_SOURCE_IDENTITY OUTBOX_READ_TOPICS; do
    [[ ! ${!name:-} || ${OUTBOX_SOURCE:-} ]] || say "$name is not used, because it applies only to OUTBOX_SOURCE"
  done
}
