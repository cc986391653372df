# The official image of PostgreSQL with outbox and its commands:    docker build -t outbox --build-arg PG_MAJOR=18 .
# The extension image for CloudNativePG:                            docker build -t outbox-extension --target extension .
# docs/install.md tells how to run them.
ARG PG_MAJOR=18
ARG BASE=docker.io/library/postgres:${PG_MAJOR}-trixie
ARG CLOUDNATIVEPG_BASE=ghcr.io/cloudnative-pg/postgresql:${PG_MAJOR}-minimal-trixie

# ---- CloudNativePG

# On the cluster's own image, since that decides which system libraries the extension must bring along.
FROM ${CLOUDNATIVEPG_BASE} AS extension-files
USER root
COPY docker/install-tools /outbox/docker/
RUN ldconfig -p > /libraries-of-base && /outbox/docker/install-tools
COPY . /outbox
RUN /outbox/docker/build-extension /libraries-of-base /extension

FROM scratch AS extension
COPY --from=extension-files /extension/ /
USER 65532:65532

# ---- the server; it stands last, and so is the default

FROM ${BASE} AS packages
COPY docker/install-tools /outbox/docker/
# pg_buildext has moved to a package of its own, which Debian 12 does not have.
RUN /outbox/docker/install-tools debhelper libcpp-httplib-dev && \
    { command -v pg_buildext || apt-get install -y --no-install-recommends postgresql-common-dev; }
COPY . /outbox
RUN make -C /outbox deb PG_CONFIG="/usr/lib/postgresql/$PG_MAJOR/bin/pg_config"

FROM ${BASE} AS server
# Kafka's certificates are checked against ca-certificates. socat leads a published port to the console, which listens on loopback.
# outbox-relay needs libnss-wrapper under a user id that has no name.
RUN --mount=type=bind,from=packages,source=/outbox/build,target=/packages \
    apt-get update && \
    apt-get install -y --no-install-recommends /packages/postgresql-*-outbox_*.deb /packages/outbox-console_*.deb \
      ca-certificates libnss-wrapper socat && \
    rm -rf /var/lib/apt/lists/*
# initdb makes postgresql.conf from the sample, so users change these like any other setting.
RUN printf '%s\n' "shared_preload_libraries = 'outbox'" 'max_worker_processes = 32' >> \
    "/usr/share/postgresql/$PG_MAJOR/postgresql.conf.sample"
COPY docker/outbox-entrypoint /usr/local/bin/
COPY --chmod=644 relay/variables.sql /docker-entrypoint-initdb.d/00-outbox.sql
ENTRYPOINT ["outbox-entrypoint"]
CMD ["postgres"]
