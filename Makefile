# make, make install, make installcheck: for users (PGXS; PG_CONFIG=… names the PostgreSQL to build for).
# make RDKAFKA=DIR links the librdkafka of that prefix statically, and make PROTOBUF=no leaves libprotobuf out.
# make source-sql: build/outbox-events.sql and build/outbox-source.sql alone, which need no compiler; see docs/managed.md.
# make clients: the packages of the workers, in build/clients; LANGUAGES="python go" builds only those. See docs/workers.md.
# make deb, make deb-source, make dist: Debian packages, their source package and the PGXN archive, in build/; see docs/packages.md.
# make demo, make test and the rest: for a look at it and for development; see CONTRIBUTING.md.

EXTENSION = outbox
MODULE_big = outbox
VERSION = 1.2
# Oldest first. Each has a file in upgrade/.
RELEASED = 0.1 0.2 0.3 0.4 0.5 0.6 0.7 0.8 0.9 1.0 1.1
# Of the packages, as in META.json: PGXN wants three numbers.
RELEASE := $(VERSION).0

PG_CONFIG ?= pg_config
PKG_CONFIG ?= pkg-config
# Builds for several PostgreSQL or librdkafka stand beside each other in folders of their own: what knows the server in BUILD,
# the rest in PUBLISH_BUILD. So one for another librdkafka, or one more server, compiles only what differs.
BUILD ?= build
PUBLISH_BUILD ?= $(BUILD)

.DEFAULT_GOAL := all
DEVELOPMENT := setup demo saga docs test test-more test-assertions unit budget durations soak release-check memcheck bench format lint lint-changes \
  lint-format lint-includes lint-tidy compile-commands deb deb-source dist test-packages source-sql clients
.PHONY: $(DEVELOPMENT) regress-output FORCE

# outbox calls epoll and statx, which only Linux has. The goals that are left out here compile nothing.
ifneq (,$(filter-out source-sql clients dist docs format,$(or $(MAKECMDGOALS),all)))
$(if $(filter Linux,$(shell uname -s)),,$(error outbox needs Linux, and this is $(shell uname -s): use the Docker image, see docs/install.md))
endif

include $(dir $(firstword $(MAKEFILE_LIST)))console/console.mk

setup:
	@test/setup

demo:
	@KEEP=$(KEEP) MANAGED=$(MANAGED) demo/run

saga:
	@MANAGED=$(MANAGED) demo/run saga

docs:
	@test/setup docs
	@rm -rf build/site
	@/usr/bin/python3 -B site/build.py build/site

SOURCE_SCRIPTS := $(BUILD)/outbox-events.sql $(BUILD)/outbox-source.sql
source-sql: $(SOURCE_SCRIPTS)
SOURCE_PARTS := $(shell sed 's/\#.*//' src/managed/source/parts.list)
NOT_FOR_EVENTS := $(filter-out src/table/source/hooks.sql,$(filter src/table/% upgrade/source/tables% upgrade/source/before_1_0/%,$(SOURCE_PARTS)))
INCLUDED_PARTS := $(shell sed -n 's/^ *@INCLUDE //p' $(SOURCE_PARTS))
$(BUILD)/outbox-events.sql: PARTS = $(filter-out $(NOT_FOR_EVENTS),$(SOURCE_PARTS))
$(BUILD)/outbox-source.sql: PARTS = $(SOURCE_PARTS)
# The version is taken from RELEASE, since PGXS sets VERSION to that of PostgreSQL.
$(SOURCE_SCRIPTS): src/managed/source/script.awk src/statement.awk $(SOURCE_PARTS) $(INCLUDED_PARTS) src/managed/source/parts.list Makefile
	@mkdir -p $(@D)
	@awk -v version=$(basename $(RELEASE)) -v script=$(@F) -f src/statement.awk -f $< $(PARTS) > $@.$$$$ && mv $@.$$$$ $@ || \
	  { rm -f $@.$$$$; exit 1; }

clients:
	@clients/build build/clients $(LANGUAGES)

deb:
	@PG_CONFIG='$(PG_CONFIG)' debian/build binary $(RELEASE)

deb-source:
	@debian/build source $(RELEASE)

dist:
	@git grep -qF '"version": "$(RELEASE)"' HEAD -- META.json || \
	  { echo 'make dist needs a git clone whose last commit has version $(RELEASE) in META.json' >&2; exit 1; }
	@mkdir -p build
	git archive --prefix=outbox-$(RELEASE)/ -o build/outbox-$(RELEASE).zip HEAD

# GROUP counts only on the command line, since some shells set it to the user's group.
test:
	@test/run $(if $(filter command line,$(origin GROUP)),group '$(GROUP)')

test-more:
	@test/run more

test-assertions:
	@test/run assertions

test-packages:
	@test/packages

unit:
	@test/run unit

BUDGET = test/setup test && PYTHONPATH=test /usr/bin/python3 -B -m budget

budget:
	@$(BUDGET)

durations:
	@$(BUDGET) --record

CHECK = test/setup test && test/setup release && PYTHONPATH=test exec /usr/bin/python3 -B -m release --minutes='$(MINUTES)' --only="$$ONLY_AS_TYPED" \
  --results='$(RESULTS)'

soak:
	@$(CHECK) --soak

# Unexpanded and through the environment, so that neither make nor the shell reads anything into a regular expression.
soak release-check: export ONLY_AS_TYPED = $(value ONLY)
release-check:
	@$(CHECK)

memcheck:
	@test/run memcheck

bench:
	@bench/run $(MEASURES)

CXX_FILES = $(sort $(shell find src console demo test/unit test/fuzz test/e2e/harness bench -name '*.cpp' -o -name '*.hpp'))

format:
	clang-format -i $(CXX_FILES)

lint-changes:
	@test/setup
	@/usr/bin/python3 -B .ci/lint.py

lint: lint-format lint-includes lint-tidy

lint-format:
	clang-format --dry-run -Werror $(CXX_FILES)

lint-includes:
	test/check-order "$$($(PG_CONFIG) --includedir-server)"

compile-commands:
	cmake --preset dev -Wno-dev --log-level=WARNING -DPG_CONFIG=$(PG_CONFIG)

lint-tidy: compile-commands
	printf '%s\n' $(filter %.cpp,$(CXX_FILES)) | xargs -P $$(nproc) -n 3 clang-tidy -p build/dev --quiet

# The rest needs PostgreSQL's and librdkafka's development files, which the targets above may still have to install.
ifneq (,$(filter-out $(DEVELOPMENT),$(or $(MAKECMDGOALS),all)))

SOURCES := $(shell sed 's/\#.*//' src/sources.list)
SQL_SOURCES := $(filter %.sql,$(SOURCES))
# Each folder of a group is compiled as one unit, since its files would each parse the same 60,000 to 90,000 lines of headers. So the
# names in their anonymous namespaces must differ. The files that stand in src/ itself are the unit "src". A subfolder belongs to the
# unit of its folder, unless it is compiled without the server's headers.
CXX_SOURCES := $(filter %.cpp,$(SOURCES))
PUBLISH_UNITS := net kafka login json avro protobuf publish options registry
# make PROTOBUF=no builds without libprotobuf. The replacement is a unit of another name, so that a change of mind only links again.
ifeq ($(PROTOBUF),no)
CXX_SOURCES := $(filter-out src/format/protobuf/%,$(CXX_SOURCES)) src/format/protobuf/absent/schema.cpp
PUBLISH_UNITS := $(PUBLISH_UNITS:protobuf=absent)
endif
folders_of = $(subst /, ,$(dir $(1)))
unit_of = $(or $(lastword $(filter $(PUBLISH_UNITS),$(call folders_of,$(1)))),$(lastword $(wordlist 1,3,$(call folders_of,$(1)))))
UNITS := $(sort $(foreach file,$(CXX_SOURCES),$(call unit_of,$(file))))
SERVER_OBJS := $(patsubst %,$(BUILD)/units/%.o,$(filter-out $(PUBLISH_UNITS),$(UNITS)))
PUBLISH_OBJS := $(PUBLISH_UNITS:%=$(PUBLISH_BUILD)/units/%.o)
OBJS := $(PUBLISH_OBJS) $(SERVER_OBJS)

# With ":=", since PGXS gives VERSION another value.
SCRIPT := $(BUILD)/outbox--$(VERSION).sql
UPGRADE_SCRIPT := $(BUILD)/outbox--%--$(VERSION).sql
DATA_built = $(SCRIPT) $(patsubst %,$(UPGRADE_SCRIPT),$(RELEASED)) $(SOURCE_SCRIPTS)

REGRESS = $(patsubst sql/%.sql,%,$(sort $(wildcard sql/*.sql)))
REGRESS_OUTPUT = $(BUILD)/regress
# psql counts characters, not bytes, for the width of columns
REGRESS_OPTS = --outputdir=$(REGRESS_OUTPUT) --encoding=UTF8
REGRESS_PREP = regress-output

EXTRA_CLEAN = $(BUILD)

include src/libraries.mk
SHLIB_LINK = -Wl,--version-script=src/exports.map $(CLIENT_LIBS) $(libpq) -lstdc++

PGXS := $(shell $(PG_CONFIG) --pgxs 2> /dev/null)
$(if $(wildcard $(PGXS)),,$(error outbox needs PostgreSQL's development files, and "$(PG_CONFIG)" does not lead to them: \
  $(call packages,postgresql-server-dev-NN,postgresqlNN-devel), and name its pg_config with make PG_CONFIG=PATH))
SERVER_MAJOR := $(shell $(PG_CONFIG) --version | sed -E 's/^[^0-9]*([0-9]+).*/\1/')
$(if $(filter 14 15 16 17 18 19,$(SERVER_MAJOR)),,$(error outbox needs PostgreSQL 14 to 19, and $(PG_CONFIG) belongs to \
  PostgreSQL $(SERVER_MAJOR). Choose another one with PG_CONFIG))
# PGXS compiles bitcode with flags of C, whatever the language
override with_llvm = no
include $(PGXS)
# PGXS links with the server's CFLAGS, and an older compiler refuses the warnings that it does not know.
override CFLAGS := $(filter-out -W%,$(CFLAGS))

# The tests pass WERROR=-Werror. A user's compiler may be newer than ours, and its warnings must not stop the build.
WERROR ?=
# -g1 is enough for backtraces and profiles. With variables, for a debugger, it takes half as long again: make OPTIMIZE='-O2 -g'
OPTIMIZE = -O2 -g1
OUTBOX_CXXFLAGS = $(INHERITED_FLAGS) -std=c++20 $(OPTIMIZE) -fPIC -fvisibility=hidden -Wall -Wextra $(WERROR) -Isrc
# For the demo and the tests: make QUICK=yes compiles without optimisation, and precompiles the headers that most units have.
ifeq ($(QUICK),yes)
OPTIMIZE = -O0 -g0
PUBLISH_FLAGS = -D_GLIBCXX_ASSERTIONS
SERVER_HEADER = $(BUILD)/precompiled/server.hpp
PUBLISH_HEADER = $(PUBLISH_BUILD)/precompiled/publish.hpp
endif
# The quick builds of the tests share objects among several servers, and so take the flags of one.
FLAGS_FROM = $(PG_CONFIG)
INHERITED_FLAGS := $(shell sh src/server-flags $(FLAGS_FROM) $(CXX) $(OPTIMIZE))
STD_HEADERS = algorithm array atomic charconv chrono deque functional map memory optional set span string unordered_map unordered_set vector
# The server's headers come last and as system headers: their warnings are not ours. Before PostgreSQL 16 they leave
# PGDLLEXPORT empty, and -fvisibility=hidden would hide the functions that the server looks up.
SERVER_FLAGS = -DPGDLLEXPORT='__attribute__((visibility("default")))' -isystem $(shell $(PG_CONFIG) --includedir-server) \
  -idirafter $(shell $(PG_CONFIG) --includedir)

$(OBJS:.o=.cpp): %.cpp: FORCE
	$(call write_if_changed,$(foreach file,$(CXX_SOURCES),$(if $(filter $(*F),$(call unit_of,$(file))),$(call include_line,$(file)))))
include_line = '\#include "$(1:src/%=%)"'

# PROGRESS=yes names each unit, for make -s.
PROGRESS_LINE = $(if $(PROGRESS),@echo 'compiling $(*F)')

$(SERVER_OBJS): %.o: %.cpp $(BUILD)/flags $(SERVER_HEADER:=.gch)
	$(PROGRESS_LINE)
	$(CXX) $(OUTBOX_CXXFLAGS) $(SERVER_HEADER:%=-include %) -MMD -MP $(SERVER_FLAGS) $(CLIENT_CFLAGS) -c -o $@ $<

# Without the server's headers, so that it stays testable without a server.
$(PUBLISH_OBJS): %.o: %.cpp $(PUBLISH_BUILD)/publish-flags $(PUBLISH_HEADER:=.gch)
	$(PROGRESS_LINE)
	$(CXX) $(OUTBOX_CXXFLAGS) $(PUBLISH_FLAGS) $(PUBLISH_HEADER:%=-include %) -MMD -MP $(CLIENT_CFLAGS) $(UNIT_CFLAGS) -c -o $@ $<

$(PUBLISH_BUILD)/units/protobuf.o: UNIT_CFLAGS = $(PROTOBUF_CFLAGS)
$(PUBLISH_BUILD)/units/protobuf.o: $(PUBLISH_BUILD)/protobuf-flags
$(PUBLISH_BUILD)/protobuf-flags: FORCE
	$(call write_if_changed,'$(PROTOBUF_CFLAGS)')

ifeq ($(QUICK),yes)
$(SERVER_HEADER).gch: $(SERVER_HEADER) $(BUILD)/flags src/base/pg/postgres.hpp
	$(CXX) $(OUTBOX_CXXFLAGS) $(SERVER_FLAGS) -x c++-header -o $@ $<
$(PUBLISH_HEADER).gch: $(PUBLISH_HEADER) $(PUBLISH_BUILD)/publish-flags
	$(CXX) $(OUTBOX_CXXFLAGS) $(PUBLISH_FLAGS) -x c++-header -o $@ $<
$(SERVER_HEADER): FORCE
	$(call write_if_changed,$(STD_HEADERS:%='#include <%>') '#include "base/pg/postgres.hpp"')
$(PUBLISH_HEADER): FORCE
	$(call write_if_changed,$(STD_HEADERS:%='#include <%>'))
endif

-include $(OBJS:.o=.d)

# Changes when another PostgreSQL, librdkafka, compiler or flag is chosen: then what knows of it is compiled again.
# The server's headers count by their content, since the tests unpack a server into a new folder for each run.
SERVER_CHECKSUM = $(shell cd '$(shell $(PG_CONFIG) --includedir-server)' && find -L . -name '*.h' | sort | xargs cat | cksum)
$(BUILD)/flags: FORCE | check-libraries
	$(call write_if_changed,'$(SERVER_CHECKSUM)' '$(CXX) $(OUTBOX_CXXFLAGS)' $(KAFKA_SYSTEM))

$(PUBLISH_BUILD)/publish-flags: FORCE | check-libraries
	$(call write_if_changed,'$(CXX) $(OUTBOX_CXXFLAGS) $(PUBLISH_FLAGS) $(KAFKA_SYSTEM)')

# PGXS links into this folder, whatever BUILD is.
$(shlib): build/linked src/exports.map src/sources.list $(KAFKA_ARCHIVE) | $(BUILD)/rdkafka-prefix
build/linked: FORCE
	$(call write_if_changed,'$(BUILD)' '$(PUBLISH_BUILD)' '$(SHLIB_LINK)')

# -Werror does not change what is compiled, so it is left out, and make and the tests share their objects.
define write_if_changed
@$(MKDIR_P) $(@D)
@printf '%s\n' $(subst -Werror,,$(1)) > $@.$$$$; if cmp -s $@.$$$$ $@; then rm -f $@.$$$$; else mv $@.$$$$ $@; fi
endef

$(SCRIPT): $(SQL_SOURCES) src/sources.list
	@$(MKDIR_P) $(@D)
	@{ printf '%s\n' '\echo Use "CREATE EXTENSION outbox" to load this file. \quit'; \
	   for part in $(SQL_SOURCES); do printf '\n-- %s\n\n' $$part; cat $$part; done; } > $@.$$$$ && mv $@.$$$$ $@

UPGRADE_PARTS = upgrade/begin.sql $(RELEASED:%=upgrade/%.sql) $(SQL_SOURCES) upgrade/end.sql
$(UPGRADE_SCRIPT): upgrade/script.awk src/statement.awk $(UPGRADE_PARTS) upgrade/retire.sql src/sources.list
	@$(MKDIR_P) $(@D)
	@awk -f src/statement.awk -f $< from=upgrade/$*.sql $(UPGRADE_PARTS) > $@.$$$$ && mv $@.$$$$ $@

# The command outbox-relay stands beside the programs of the PostgreSQL that it starts.
RELAY_FILES = $(addprefix relay/,variables.sh variables.sql roles.sql finish.sql sources.sql postgresql.conf pg_hba.conf)
.PHONY: install-relay uninstall-relay
install: install-relay
uninstall: uninstall-relay

# Like PostgreSQL's own programs, it finds its files by a relative path, so that an installation can be moved.
install-relay:
	install -d '$(DESTDIR)$(bindir)'
	sed -e '1s|.*|#!/bin/bash|' -e "s|@SHAREDIR@|$$(realpath -ms --relative-to='$(bindir)' '$(datadir)')|" relay/outbox-relay \
	  > '$(DESTDIR)$(bindir)/outbox-relay'
	chmod 755 '$(DESTDIR)$(bindir)/outbox-relay'
	install -D -m 644 -t '$(DESTDIR)$(datadir)/outbox-relay' $(RELAY_FILES)
	install -D -m 644 -t '$(DESTDIR)$(mandir)/man1' relay/outbox-relay.1

uninstall-relay:
	rm -rf '$(DESTDIR)$(bindir)/outbox-relay' '$(DESTDIR)$(datadir)/outbox-relay' '$(DESTDIR)$(mandir)/man1/outbox-relay.1'

regress-output:
	@$(MKDIR_P) $(REGRESS_OUTPUT)

# For the unit tests.
$(PUBLISH_BUILD)/publish.a: $(PUBLISH_OBJS)
	rm -f $@ && $(AR) rcs $@ $^

# With the publisher's own configuration, so that it is the same.
$(BUILD)/bare-producer: bench/bare_producer.cpp $(PUBLISH_OBJS)
	$(CXX) $(OUTBOX_CXXFLAGS) $(KAFKA_SYSTEM) -o $@ $^ $(CLIENT_LIBS) -pthread

build/embedded-kafka: demo/embedded_kafka.cpp | check-libraries
	@$(MKDIR_P) $(@D)
	$(CXX) -std=c++20 -O2 -Wall -Wextra $(WERROR) $(KAFKA_SYSTEM) -o $@ $< $(KAFKA_LIBS)

endif
