# shellcheck shell=bash
# How outbox-relay and the image's entrypoint read their variables. Both define fail.

# Those that variables.sql reads, and that may hold a secret.
# shellcheck disable=SC2034
connection_variables=(OUTBOX_KAFKA OUTBOX_KAFKA_PROPERTIES OUTBOX_SOURCE)

# Sets NAME from the file that NAME_FILE names. We may still be root, and so can read a secret that the user postgres cannot.
read_variable() { # NAME
  local name=$1 of_file=$1_FILE
  [[ ${!of_file:-} ]] || return 0
  [[ ! ${!name:-} ]] || fail "set only one of $name and $of_file"
  [[ -r ${!of_file} && ! -d ${!of_file} && -s ${!of_file} ]] || fail "the file that $of_file names is missing, empty or not readable"
  export "$name=$(< "${!of_file}")"
}
