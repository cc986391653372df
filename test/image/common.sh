# shellcheck shell=bash
# For the checks that test/packages runs inside an image. They are the first process of a namespace, so all that they start ends with them.
set -euxo pipefail
cd "${WORK:-/tmp}"
((EUID != 0)) || install -d -o postgres /run/postgresql

until_true() {
  local limit=$((SECONDS + 60))
  until "$@"; do
    ((SECONDS < limit)) || { tail -n 30 ./*.log && return 1; }
    sleep 0.2
  done
}

free_port() { perl -MIO::Socket::INET -e 'print IO::Socket::INET->new(LocalAddr => "127.0.0.1", Listen => 1)->sockport'; }
sql() { psql -XqAt -v ON_ERROR_STOP=1 -U postgres "$@"; }
as_postgres() { setpriv --reuid postgres --regid postgres --init-groups "$@"; }

# Kafka runs outside of the image, since its libraries would hide that the image lacks one.
: "${KAFKA:?the address of a Kafka}"
PGPORT=$(free_port)
export PGPORT
